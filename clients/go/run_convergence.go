// Reports which revision of the topology a running engine's copy of the graph has, for `meshstore mesh converged`. An engine without
// a copy reports nothing, since the store routes for it.

package meshstore

import (
	"context"

	pb "meshstore/meshstorev1"
)

// reportApplied reports each applied revision for one presence, until the context ends. It never degrades the run.
func (r *replica) reportApplied(ctx context.Context, engine *Engine) {
	var reported uint64
	isNews := func(state replicaState) bool {
		return state.snapshot != nil && state.snapshot.applied >= engine.token && state.snapshot.applied != reported
	}
	for {
		latest, err := await(ctx, r.control, &r.latest, "a change of the topology", isNews)
		if err != nil {
			return
		}
		request := &pb.ReportGraphRevisionRequest{Node: engine.address, Token: engine.token, Revision: latest.snapshot.applied}
		_, err = pb.NewPresenceClient(engine.client).ReportGraphRevision(ctx, request)
		if err == nil || !isTransient(err) || CauseOf(err) == CauseUnknownCall {
			reported = request.Revision
		}
		// The pause also coalesces a burst of changes into one report.
		if !sleep(ctx, spread(errorPause)) {
			return
		}
	}
}

// needsReport reports whether an event that is about to be applied changes the topology, or the presence of the engine's own node.
// Reports about the presences and links of others would make a start of n engines cost n² writes.
func (g *graph) needsReport(event Event[*pb.WatchChange], nodeID string) bool {
	for _, change := range event.Changes {
		item := change.GetGraph()
		if item.GetKey() == presencePrefix+nodeID || g.isTopology(item) || g.isTopology(g.items[item.GetKey()]) {
			return true
		}
	}
	return event.Snapshot
}

// isTopology reports whether an item is a node or a route of this graph. The watch also sends the routes of other meshes.
func (g *graph) isTopology(item *pb.GraphChange) bool {
	return item.GetNode() != nil || item.GetRoute() != nil && g.items[item.GetRoute().SourceNodeId] != nil
}
