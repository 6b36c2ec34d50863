"""Which revision of the topology running engines count as having applied."""

from waiting import until_equal


def test_engines_converge_with_and_without_a_copy_of_the_graph(new_mesh, program, tmp_path):
    mesh = new_mesh("abc", {"a-b": 1, "b-c": 1})
    mesh.start(program, "a", tmp_path / "a.graph")
    b = mesh.start(program, "b")
    b.do("hop a")
    until_equal(mesh.behind, ["c"])
    c = mesh.start(program, "c")
    assert mesh.behind() == []

    mesh.drain("b")
    until_equal(mesh.behind, [])
    # No copy of the graph shows this change.
    mesh.db.topology.modify_mesh(mesh.id(), mesh_description="changed")
    assert mesh.behind() == []
    c.stop()
    assert mesh.behind() == ["c"]


def test_a_copy_that_lacks_a_change_is_behind(new_mesh, program, tmp_path):
    mesh = new_mesh("ab", {"a-b": 1})
    a = mesh.start(program, "a", tmp_path / "a.graph")
    mesh.start(program, "b")
    # Once the engine has reported its copy, the time of its report is no longer that of its join.
    until_equal(lambda: mesh.applied("a")["reported_at_ms"] != mesh.health("a")["since_ms"], True)
    a.freeze()
    mesh.drain("b")
    assert mesh.behind() == ["a"]
    assert mesh.applied("a")["revision"] > 0
    a.thaw()
    until_equal(mesh.behind, [])


def test_a_cached_graph_is_behind_until_it_is_reported(new_mesh):
    mesh = new_mesh("a")
    node = mesh.address("a")

    def join(*, keeps_graph):
        request = {"mesh": mesh.name, "node": node, "instance": 1, "ttl_ms": 600_000, "keeps_graph": keeps_graph}
        return mesh.db.call("Presence/StartEngine", request)["revision"]

    joined_at = join(keeps_graph=True)
    assert mesh.behind() == ["a"]
    mesh.db.call("Presence/ReportGraphRevision", {"node": node, "revision": joined_at})
    assert mesh.behind() == []
    mesh.drain("a")
    assert mesh.behind() == ["a"]
    join(keeps_graph=False)
    assert mesh.behind() == []


def test_only_the_reports_of_a_program_count_once_it_has_made_one(new_mesh, program, tmp_path):
    mesh = new_mesh("a")
    node_id = mesh.health("a")["node_id"]
    engine = mesh.start(program, "a", tmp_path / "a.graph")
    first = mesh.token("a")
    mesh.db.topology.report_applied(node_id, first)
    mesh.drain("a")
    engine.stop()
    mesh.start(program, "a")
    assert mesh.behind() == ["a"]
    assert mesh.applied("a")["revision"] == first

    mesh.db.topology.report_applied(node_id, 0)
    assert mesh.behind() == []
