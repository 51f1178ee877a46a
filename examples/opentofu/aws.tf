# An agent's machine, firewall and DNS record on AWS. See docs/agents/manifests.md.
terraform {
  required_providers {
    aws = { source = "hashicorp/aws" }
  }
}

variable "agent" { type = string }
variable "size" { default = "t3.small" }
variable "image" { default = "ami-12c6146b" }
variable "zone" {
  description = "The id of a Route 53 zone, for a name such as ada.agents.example."
  default     = ""
}

provider "aws" {
  default_tags { tags = { skein = var.agent } }
}

resource "aws_instance" "machine" {
  ami                    = var.image
  instance_type          = var.size
  vpc_security_group_ids = [aws_security_group.firewall.id]
}
resource "aws_security_group" "firewall" {
  name_prefix = "agent-"
  ingress {
    from_port   = 443
    to_port     = 443
    protocol    = "tcp"
    cidr_blocks = ["0.0.0.0/0"]
  }
}
resource "aws_route53_record" "name" {
  count           = var.zone == "" ? 0 : 1
  zone_id         = var.zone
  name            = var.agent
  type            = "A"
  ttl             = 60
  records         = [aws_instance.machine.public_ip]
  allow_overwrite = true
}

# Imports resources by their tag, in case `tofu` was killed before it recorded them in its state.
data "aws_instances" "left" {
  instance_tags        = { skein = var.agent }
  instance_state_names = ["pending", "running", "stopping", "stopped"]
}
data "aws_security_groups" "left" { tags = { skein = var.agent } }
import {
  for_each = toset(data.aws_instances.left.ids)
  to       = aws_instance.machine
  id       = each.value
}
import {
  for_each = toset(data.aws_security_groups.left.ids)
  to       = aws_security_group.firewall
  id       = each.value
}

output "address" { value = aws_instance.machine.public_ip }
