package raftfsm

import (
	"bytes"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// Limits on connections. They are not configurable because all replicas must reach the same
// decision.
const (
	maxVerb = 256 // maximum length of a verb, in bytes
	// maxDropped is the maximum number of edges that one command removes when it deletes entities.
	// Removing an edge can rewrite the entity at its other end, so maxDroppedBytes also limits the
	// approximate number of bytes rewritten. A background task removes any remaining edges.
	maxDropped      = 2000
	maxDroppedBytes = 8 << 20
)

// edge is a connection as it is represented in storage keys.
type edge struct {
	source entity.End
	verb   entity.VerbID
	target entity.End
	eseq   entity.Seq
}

// locatedEntity is an entity together with its collection.
type locatedEntity struct {
	collection *catalog.Collection
	entity.Entity
}

func (p *locatedEntity) end() entity.End { return entity.End{Collection: p.collection.ID, Seq: p.Seq} }

// resolve returns the entity that ref refers to. The entity's JSON is valid until the next call to
// find.
func (m *Machine) resolve(app entity.AppID, ref *command.Ref) (p locatedEntity, found bool, err error) {
	if ref.Collection != "" || !ref.Any {
		if p.collection, err = m.open(app, ref.Collection, nil); err != nil {
			return p, false, err
		}
		if p.Entity, found, err = m.find(p.collection, &ref.Target); err != nil || found {
			return p, found, err
		}
	}
	if !ref.Any || ref.Target.ID.IsZero() {
		return p, false, nil
	}
	end, found, err := storage.LocateID(m.batch, app, ref.Target.ID)
	if err != nil || !found {
		return p, false, err
	}
	if p.collection, err = m.collectionByID(end.Collection); err != nil {
		return p, false, err
	}
	p.Entity, found, err = m.readIndexed(p.collection, end.Seq)
	return p, found, err
}

// errSourceNotFound returns the rejection for a connection whose source does not exist.
func errSourceNotFound(ref *command.Ref) error {
	return command.Reject(fault.ServiceResourceNotFound, "no such entity in collection %s", ref.Collection)
}

// errTargetNotFound returns the rejection for a connection whose target does not exist.
func errTargetNotFound() error {
	return command.Reject(fault.ServiceResourceNotFound, "target entity of the connection not found")
}

// sourceOf returns the source entity of a connection. It rejects the command unless the caller may
// update that entity.
func (m *Machine) sourceOf(app entity.AppID, ref *command.Ref) (locatedEntity, error) {
	source, found, err := m.resolve(app, ref)
	if err == nil && !found {
		err = errSourceNotFound(ref)
	}
	if err == nil {
		err = m.checkUpdate(source.collection, &source.Entity)
	}
	return source, err
}

func (m *Machine) connect(cmd *command.Command, op *command.Connect) (result, error) {
	return m.addConnection(cmd, op, true)
}

// addConnection applies a [command.Connect]. If the connection makes one user a follower of another
// and the last argument is true, addConnection also adds the followed user's earlier activities to
// the follower's feed.
func (m *Machine) addConnection(cmd *command.Command, op *command.Connect, feeds bool) (result, error) {
	verb, known, err := m.verb(cmd.App, op.Verb)
	if err != nil {
		return result{}, err
	}
	source, err := m.sourceOf(cmd.App, &op.Source)
	if err != nil {
		return result{}, err
	}
	source.JSON = nil
	if err := m.checkGroupLimit(&source, verb, &op.Target); err != nil {
		return result{}, err
	}
	res, target, err := m.target(cmd, op)
	if err != nil {
		return result{}, err
	}
	if verb.name == entity.VerbGroups { // A team cannot have been created or changed above.
		if err := m.checkNotTeam(target.collection, target.ID); err != nil {
			return result{}, err
		}
	}
	m.touchMemberships(cmd.App, verb.name)
	// The command can no longer be rejected beyond this point.
	if !known {
		m.catalog.RegisterVerb(cmd.App, verb.name, verb.id)
	}
	e := edge{source: source.end(), verb: verb.id, target: target.end()}
	fresh, err := m.putEdge(cmd.App, &e, verb.name, op.Keep)
	if err == nil && fresh && feeds && isFollow(&source, &target, verb.name) {
		err = m.backfillFeed(cmd, &e)
	}
	if err != nil {
		return result{}, err
	}
	returned := &res.Entities[0]
	if !source.HasOut {
		if err := m.markHasEdges(cmd.App, e.source, keys.Outbound); err != nil {
			return result{}, err
		}
	}
	if !returned.HasIn {
		if err := m.markHasEdges(cmd.App, e.target, keys.Inbound); err != nil {
			return result{}, err
		}
	}
	returned.HasIn = true
	returned.HasOut = returned.HasOut || e.source == e.target
	res.Source, res.Collections = source.ID, []string{target.collection.Name}
	return res, nil
}

// target finds, updates or creates the entity that a Connect operation connects to. The returned
// result contains only that entity.
func (m *Machine) target(cmd *command.Command, op *command.Connect) (result, locatedEntity, error) {
	if op.Create == nil && len(op.Patch) == 0 {
		p, found, err := m.resolve(cmd.App, &op.Target)
		if err == nil && found {
			err = m.checkRead(p.collection, &p.Entity)
		}
		if err == nil && !found || isNotFound(err) {
			err = errTargetNotFound()
		}
		if err != nil {
			return result{}, p, err
		}
		p.JSON = bytes.Clone(p.JSON)
		res := m.newResult(1)
		res.add(p.collection, p.Entity)
		return res, p, nil
	}
	c, err := m.open(cmd.App, op.Rules.Collection, op.Rules.Unique)
	if err != nil {
		return result{}, locatedEntity{}, err
	}
	e, found, err := m.find(c, &op.Target.Target)
	if err != nil {
		return result{}, locatedEntity{}, err
	}
	change := command.UpdateEntity{Rules: op.Rules, Target: op.Target.Target, Patch: op.Patch, Create: op.Create}
	var res result
	switch {
	case !found:
		res, err = m.upsert(cmd, &change, c)
	case len(op.Patch) > 0:
		res, err = m.updateEntity(cmd, &change)
	default:
		err = m.checkRead(c, &e)
		e.JSON = bytes.Clone(e.JSON)
		res = m.newResult(1)
		res.add(c, e)
	}
	if f := command.RejectionCause(err); f != nil && (f.Code == fault.ServiceResourceNotFound || f.Code == fault.UnexpectedEntityType) {
		err = errTargetNotFound()
	}
	if err != nil {
		return result{}, locatedEntity{}, err
	}
	return res, locatedEntity{collection: c, Entity: res.Entities[0]}, nil
}

func (m *Machine) disconnect(cmd *command.Command, op *command.Disconnect) (result, error) {
	if len(op.Targets) > command.MaxMany {
		return result{}, command.Reject(fault.IllegalArgument, "too many connection targets: %d (maximum %d)", len(op.Targets), command.MaxMany)
	}
	verb, known, err := m.verb(cmd.App, op.Verb)
	if err != nil {
		return result{}, err
	}
	source, err := m.sourceOf(cmd.App, &op.Source)
	if err != nil {
		return result{}, err
	}
	if verb.name == entity.VerbGroups {
		if err := m.checkLeaving(cmd.App, source.ID, op.Targets); err != nil {
			return result{}, err
		}
	}
	from, bytesLeft := source.end(), command.MaxManyBytes
	res := m.newResult(len(op.Targets))
	res.Source = source.ID
	unseen := false
	res.Handled, err = m.eachItem(len(op.Targets), func(i int) error {
		target, found, err := m.resolve(cmd.App, &op.Targets[i])
		if err != nil || !found {
			return err
		}
		e := edge{source: from, verb: verb.id, target: target.end()}
		connected := false
		if known {
			if e.eseq, connected, err = storage.Connected(m.batch, cmd.App, e.source, e.verb, e.target); err != nil {
				return err
			}
		}
		seen, err := m.canRead(&target)
		if err != nil {
			return err
		}
		if seen && (connected || !op.Strict) {
			if bytesLeft -= len(target.JSON); bytesLeft < 0 && len(res.Entities) > 0 {
				return errFull
			}
			target.JSON = bytes.Clone(target.JSON)
			res.add(target.collection, target.Entity)
			res.Collections = append(res.Collections, target.collection.Name)
		}
		if !connected {
			return nil
		}
		unseen = unseen || !seen // The caller may remove the connection even if they cannot read its target.
		return m.removeConnection(cmd.App, &e)
	})
	if err != nil {
		return result{}, err
	}
	if len(res.Entities) == 0 && !unseen && res.Handled == len(op.Targets) {
		return result{}, errTargetNotFound()
	}
	m.touchMemberships(cmd.App, verb.name)
	return res, m.refreshEdgeFlags(cmd.App, &res)
}

// removeConnection removes an edge without deleting either of its entities.
func (m *Machine) removeConnection(app entity.AppID, e *edge) error {
	written, err := m.dropEdge(app, e)
	m.batchUsage.bytes += written
	return err
}

// touchMemberships invalidates the application's cached account data if the verb represents a group
// or role membership.
func (m *Machine) touchMemberships(app entity.AppID, verb string) {
	if entity.ReservedVerb(verb) {
		m.touched = append(m.touched, app)
	}
}

// refreshEdgeFlags recomputes HasOut and HasIn for the entities in res. The flags may be stale,
// because processing one entity can remove edges of an entity that is already in res.
func (m *Machine) refreshEdgeFlags(app entity.AppID, res *result) (err error) {
	for i := range res.Entities {
		e := &res.Entities[i]
		end := entity.End{Collection: res.where[i], Seq: e.Seq}
		if e.HasOut {
			if e.HasOut, err = m.hasEdges(app, end, keys.Outbound); err != nil {
				return err
			}
		}
		if e.HasIn {
			if e.HasIn, err = m.hasEdges(app, end, keys.Inbound); err != nil {
				return err
			}
		}
	}
	return nil
}
