# A container for each agent, with a record in your own DNS. No cloud account is needed.
terraform {
  required_providers {
    docker = { source = "kreuzwerker/docker" }
    dns    = { source = "hashicorp/dns" }
  }
}

variable "agent" { type = string }
variable "image" { default = "debian:stable-slim" }
variable "command" { default = "sleep infinity" }
variable "network" { default = "bridge" }
variable "zone" { default = "agents.example." }
variable "host" {
  description = "The address of this host, to which the record points."
  default     = "127.0.0.1"
}

resource "docker_container" "machine" {
  name         = var.agent
  image        = var.image
  command      = split(" ", var.command)
  network_mode = var.network
  restart      = "always"
  labels {
    label = "skein"
    value = var.agent
  }
  # An import does not restore these.
  lifecycle { ignore_changes = [labels, env] }
}
resource "dns_a_record_set" "name" {
  zone      = var.zone
  name      = var.agent
  addresses = [var.host]
  ttl       = 60
}

# Imports the container by its label, in case `tofu` was killed before it recorded it in its state.
data "docker_containers" "left" {}
import {
  for_each = toset([for container in data.docker_containers.left.containers : container.id if lookup(container.labels, "skein", "") == var.agent])
  to       = docker_container.machine
  id       = each.value
}

output "name" { value = "${var.agent}.${trimsuffix(var.zone, ".")}" }
output "machine" { value = docker_container.machine.id }
