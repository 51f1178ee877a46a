def test_both_sides_of_a_partition_write_and_have_one_conflict(skein_cluster):
    fleet = skein_cluster(2)
    a, b = fleet.nodes
    fleet.partition([0], [1])
    a.space("shop").record("order-7").set({"status": "shipped"})
    b.space("shop").record("order-7").set({"status": "cancelled"})
    fleet.heal()
    fleet.converged()
    [conflict] = b.conflicts.list()
    assert sorted(side.name for side in conflict.sides) == ["agent-0", "agent-1"]
