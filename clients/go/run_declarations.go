// The declarations of an engine (links, services, state and subscriptions), and the loops that write them to the store. Declaring
// is local, so it neither blocks nor fails during an outage. Each presence begins with the latest declarations. The store
// prioritises links and services over bulk writes, so they have their own loop here, and do not wait for the state and the
// subscriptions.

package meshstore

import (
	"context"
	"encoding/json"
	"errors"
	"unicode/utf8"

	pb "meshstore/meshstorev1"
)

const (
	maxLinks      = 1000
	maxStateBytes = 56 << 10
)

// declarations are shared between goroutines, so a change replaces a map instead of writing to it.
type declarations struct {
	// version begins at 1, and grows with each declaration.
	version uint64
	links   map[string]*pb.LinkReport
	// services holds the instances by instanceKey.
	services map[string]*pb.ServiceInfo
	// stateJSON is "" if there is no state.
	stateJSON string
	subjects  map[string]bool
}

// Advertise advertises a service, replacing all instances with its name. Errors: ErrInvalidArgument, also for more than 32 instances
// of all services together.
func (r *EngineRunner) Advertise(service Service) error {
	return r.tryDeclare(func(declared *declarations) error {
		declared.withdraw(service.Name)
		return declared.addInstance(service)
	})
}

// AddInstance advertises another instance of a service on this node, or replaces the one with its name and port. Errors: those of
// Advertise.
func (r *EngineRunner) AddInstance(service Service) error {
	return r.tryDeclare(func(declared *declarations) error { return declared.addInstance(service) })
}

// Withdraw stops advertising all instances of a service.
func (r *EngineRunner) Withdraw(service string) {
	r.declare(func(declared *declarations) { declared.withdraw(service) })
}

func (d *declarations) addInstance(service Service) error {
	info, err := service.proto()
	if err != nil {
		return err
	}
	d.services = withEntry(d.services, service.instanceKey(), info)
	if len(d.services) > maxServices {
		return invalid("service", "a node can have at most %d instances; withdraw one to advertise %s", maxServices, service.Name)
	}
	return nil
}

func (d *declarations) withdraw(name string) {
	d.services = cloneMap(d.services)
	for key, info := range d.services {
		if info.Name == name {
			delete(d.services, key)
		}
	}
}

// ReportLinks reports the state of the links to other nodes. Earlier reports about other peers are kept, and a report about a node
// that is not in the mesh has no effect. Errors, after which nothing is reported: ErrInvalidArgument, also for more than 1,000
// peers.
func (r *EngineRunner) ReportLinks(links ...Link) error {
	return r.tryDeclare(func(declared *declarations) error {
		declared.links = cloneMap(declared.links)
		for _, link := range links {
			if link.Peer == r.name || link.Peer == "" || len(link.Peer) > maxNameBytes || !utf8.ValidString(link.Peer) {
				return invalid("Peer", "must be the name of another node, is %q", link.Peer)
			}
			if isShare := link.Loss >= 0 && link.Loss <= 1; !isShare {
				return invalid("Loss", "must be from 0 to 1, is %v for %s", link.Loss, link.Peer)
			}
			report, err := link.proto()
			if err != nil {
				return err
			}
			declared.links[link.Peer] = report
		}
		if len(declared.links) > maxLinks {
			return invalid("links", "an engine can report at most %d peers", maxLinks)
		}
		return nil
	})
}

// SetState replaces the node's state with a value in JSON of up to 56 KiB. It exists while the engine is present.
// Errors: ErrInvalidArgument.
func (r *EngineRunner) SetState(state any) error {
	encoded, err := encodeJSON("State", state)
	if err != nil {
		return err
	}
	if len(encoded) > maxStateBytes || !utf8.Valid(encoded) {
		return invalid("State", "must be at most %d bytes of UTF-8 as JSON, has %d bytes", maxStateBytes, len(encoded))
	}
	r.declare(func(declared *declarations) { declared.stateJSON = string(encoded) })
	return nil
}

// Subscribe subscribes to a subject; see Mailbox.Subscribe. The subscription outlasts the engine, until the node's next engine starts
// without it: so declare it before Run. If the store refuses it, Run fails at the start, and a running engine is degraded until you
// Unsubscribe.
func (r *EngineRunner) Subscribe(subject string) {
	r.declare(func(declared *declarations) { declared.subjects = withEntry(declared.subjects, subject, true) })
}

// Unsubscribe ends a subscription that Subscribe has made.
func (r *EngineRunner) Unsubscribe(subject string) {
	r.declare(func(declared *declarations) { declared.subjects = withoutEntry(declared.subjects, subject) })
}

func (r *EngineRunner) declare(change func(*declarations)) {
	_ = r.tryDeclare(func(declared *declarations) error {
		change(declared)
		return nil
	})
}

// tryDeclare discards a change that fails.
func (r *EngineRunner) tryDeclare(change func(*declarations) error) (err error) {
	r.declared.update(func(current *declarations) bool {
		next := *current
		next.version++
		if err = change(&next); err == nil {
			*current = next
		}
		return err == nil
	})
	return err
}

// writtenVersions is indexed by activity, and has 0 for one that has written nothing yet.
type writtenVersions [activityCount]uint64

// keepDeclared writes each change for one presence until the context ends, and publishes the version that the store has.
func (r *EngineRunner) keepDeclared(ctx context.Context, which activity, write func(context.Context, declarations) error) {
	for ctx.Err() == nil {
		latest, changed := r.declared.get()
		if err := write(ctx, latest); err != nil {
			r.control.fail(ctx, which, err)
			continue
		}
		r.written.update(func(written *writtenVersions) bool {
			written[which] = latest.version
			return true
		})
		r.control.succeed(which)
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// declarationWriter tracks which declarations the store has for one presence. writeReports and writeRecords share no mutable
// fields.
type declarationWriter struct {
	engine *Engine
	// linksVersion is the version whose links were reported. Equal reports are repeated, since their peer may have joined the mesh.
	linksVersion uint64
	// services is nil, and stateJSON "", after a write that has failed, since its outcome may be unknown.
	services  map[string]*pb.ServiceInfo
	stateJSON string
	// subjects holds the subscriptions that may exist in the store. The value is true if the subscription is known to exist.
	subjects map[string]bool
	// hasListed is set once subjects includes those of earlier engines.
	hasListed bool
}

// newDeclarationWriter returns a writer that starts from the declarations that the engine joined with.
func newDeclarationWriter(engine *Engine, joinedWith declarations) *declarationWriter {
	return &declarationWriter{
		engine: engine, linksVersion: joinedWith.version, services: cloneMap(joinedWith.services), stateJSON: joinedWith.stateJSON,
		subjects: map[string]bool{},
	}
}

func (w *declarationWriter) writeReports(ctx context.Context, declared declarations) error {
	return firstError(w.writeLinks(ctx, declared), w.writeServices(ctx, declared.services))
}

// writeRecords writes the state and the subscriptions, and returns the first error. A rejected write does not block the others.
func (w *declarationWriter) writeRecords(ctx context.Context, declared declarations) error {
	results := []error{w.writeState(ctx, declared.stateJSON)}
	for _, subject := range sortedKeys(declared.subjects) {
		if !w.subjects[subject] {
			err := w.engine.mailbox.putSubscription(ctx, &pb.Subscription{Mailbox: w.engine.address, Subject: subject, Declared: true})
			w.subjects[subject] = err == nil
			results = append(results, err)
		}
	}
	results = append(results, w.listEarlier(ctx))
	for _, subject := range sortedKeys(w.subjects) {
		if !declared.subjects[subject] {
			results = append(results, w.unsubscribe(ctx, subject))
		}
	}
	return firstError(results...)
}

func (w *declarationWriter) listEarlier(ctx context.Context) error {
	if w.hasListed {
		return nil
	}
	// The token is the revision of the join.
	stored, err := w.engine.client.WithRead(AtLeast(w.engine.token)).Mailbox(w.engine.address).subscriptions(ctx)
	for _, subscription := range stored {
		if subscription.Declared && !w.subjects[subscription.Subject] {
			w.subjects[subscription.Subject] = false
		}
	}
	w.hasListed = err == nil
	return err
}

func (w *declarationWriter) writeLinks(ctx context.Context, declared declarations) error {
	if w.linksVersion == declared.version || len(declared.links) == 0 {
		return nil
	}
	err := w.engine.reportLinks(ctx, sortedValues(declared.links))
	if err != nil && !(errors.Is(err, ErrNotFound) && asError(err).Resource == "node") {
		return err
	}
	w.linksVersion = declared.version
	return nil
}

func (w *declarationWriter) writeServices(ctx context.Context, services map[string]*pb.ServiceInfo) error {
	if w.services != nil && equalMaps(w.services, services) {
		return nil
	}
	w.services = nil
	err := w.engine.advertise(ctx, sortedValues(services))
	if err == nil {
		w.services = cloneMap(services)
	}
	return err
}

func (w *declarationWriter) writeState(ctx context.Context, stateJSON string) error {
	if w.stateJSON == stateJSON {
		return nil
	}
	w.stateJSON = ""
	err := w.engine.SaveState(ctx, json.RawMessage(stateJSON))
	if err == nil {
		w.stateJSON = stateJSON
	}
	return err
}

func (w *declarationWriter) unsubscribe(ctx context.Context, subject string) error {
	w.subjects[subject] = false
	err := w.engine.mailbox.Unsubscribe(ctx, subject)
	if err != nil && !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrInvalidArgument) {
		return err
	}
	delete(w.subjects, subject)
	return nil
}

// advertise replaces the services of an engine that a runner has started.
func (e *Engine) advertise(ctx context.Context, services []*pb.ServiceInfo) error {
	_, err := pb.NewPresenceClient(e.client).Advertise(ctx, &pb.AdvertiseRequest{Node: e.address, Token: e.token, Services: services})
	return e.explain(err)
}
