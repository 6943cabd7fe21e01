package data

import (
	"bytes"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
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
func resolve(tx *Tx, ref *command.Ref) (p locatedEntity, found bool, err error) {
	if ref.Collection != "" || !ref.Any {
		if p.collection, err = Open(tx, ref.Collection, nil); err != nil {
			return p, false, err
		}
		if p.Entity, found, err = Find(tx, p.collection, &ref.Target); err != nil || found {
			return p, found, err
		}
	}
	if !ref.Any || ref.Target.ID.IsZero() {
		return p, false, nil
	}
	end, found, err := storage.LocateID(tx.Batch, tx.App, ref.Target.ID)
	if err != nil || !found {
		return p, false, err
	}
	if p.collection, err = collectionByID(tx, end.Collection); err != nil {
		return p, false, err
	}
	p.Entity, found, err = readIndexed(tx, p.collection, end.Seq)
	return p, found, err
}

// resolveExisting is like resolve, but rejects the command if the entity does not exist.
func resolveExisting(tx *Tx, ref *command.Ref) (locatedEntity, error) {
	p, found, err := resolve(tx, ref)
	if err == nil && !found {
		err = errNoSuchEntity(ref.Collection)
	}
	return p, err
}

// errTargetNotFound returns the rejection for a connection whose target does not exist.
func errTargetNotFound() error {
	return command.Reject(fault.ServiceResourceNotFound, "target entity of the connection not found")
}

// sourceOf returns the source entity of a connection. It rejects the command unless the caller may
// update that entity.
func sourceOf(tx *Tx, ref *command.Ref) (locatedEntity, error) {
	source, err := resolveExisting(tx, ref)
	if err == nil {
		err = checkUpdate(tx, source.collection, &source.Entity)
	}
	return source, err
}

// Connect applies a [command.Connect].
func Connect(tx *Tx, op *command.Connect) (txn.Result, error) {
	return addConnection(tx, op, true)
}

// addConnection applies a [command.Connect]. If the connection makes one user a follower of another
// and the last argument is true, addConnection also adds the followed user's earlier activities to
// the follower's feed.
func addConnection(tx *Tx, op *command.Connect, feeds bool) (txn.Result, error) {
	verb, known, err := lookUpVerb(tx, op.Verb)
	if err != nil {
		return txn.Result{}, err
	}
	source, err := sourceOf(tx, &op.Source)
	if err != nil {
		return txn.Result{}, err
	}
	source.JSON = nil
	if err := checkGroupLimit(tx, &source, verb, &op.Target); err != nil {
		return txn.Result{}, err
	}
	res, target, err := connectTarget(tx, op)
	if err != nil {
		return txn.Result{}, err
	}
	if verb.name == entity.VerbGroups { // A team cannot have been created or changed above.
		if err := checkNotTeam(tx, target.collection, target.ID); err != nil {
			return txn.Result{}, err
		}
	}
	touchMemberships(tx, verb.name)
	if !known {
		tx.Catalog.RegisterVerb(tx.App, verb.name, verb.id)
	}
	e := edge{source: source.end(), verb: verb.id, target: target.end()}
	fresh, err := putEdge(tx, &e, verb.name, op.Keep)
	if err == nil && fresh && feeds && isFollow(&source, &target, verb.name) {
		err = backfillFeed(tx, &e)
	}
	if err != nil {
		return txn.Result{}, err
	}
	returned := &res.Entities[0]
	if !source.HasOut {
		if err := markHasEdges(tx, e.source, keys.Outbound); err != nil {
			return txn.Result{}, err
		}
	}
	if !returned.HasIn {
		if err := markHasEdges(tx, e.target, keys.Inbound); err != nil {
			return txn.Result{}, err
		}
	}
	returned.HasIn = true
	returned.HasOut = returned.HasOut || e.source == e.target
	res.Source, res.Collections = source.ID, []string{target.collection.Name}
	return res, nil
}

// connectTarget finds, updates or creates the entity that a Connect operation connects to. The
// returned result contains only that entity.
func connectTarget(tx *Tx, op *command.Connect) (txn.Result, locatedEntity, error) {
	if op.Create == nil && len(op.Patch) == 0 {
		p, found, err := resolve(tx, &op.Target)
		if err == nil && found {
			err = checkRead(tx, p.collection, &p.Entity)
		}
		if err == nil && !found || isNotFound(err) {
			err = errTargetNotFound()
		}
		if err != nil {
			return txn.Result{}, p, err
		}
		p.JSON = bytes.Clone(p.JSON)
		return txn.ResultOf(p.collection, p.Entity), p, nil
	}
	c, e, found, err := LookUp(tx, op.Rules.Collection, op.Rules.Unique, &op.Target.Target)
	visible := found
	if err == nil && found && len(op.Patch) == 0 {
		visible, err = isUpsertTarget(tx, c, &e, op.Create)
	}
	if err != nil {
		return txn.Result{}, locatedEntity{}, err
	}
	change := command.UpdateEntity{Rules: op.Rules, Target: op.Target.Target, Patch: op.Patch, Create: op.Create}
	var res txn.Result
	switch {
	case !found:
		res, err = upsert(tx, &change, c)
	case len(op.Patch) > 0 || !visible:
		res, err = UpdateEntity(tx, &change)
	default:
		err = checkRead(tx, c, &e)
		e.JSON = bytes.Clone(e.JSON)
		res = txn.ResultOf(c, e)
	}
	if f := command.RejectionCause(err); f != nil && (f.Code == fault.ServiceResourceNotFound || f.Code == fault.UnexpectedEntityType) {
		err = errTargetNotFound()
	}
	if err != nil {
		return txn.Result{}, locatedEntity{}, err
	}
	return res, locatedEntity{collection: c, Entity: res.Entities[0]}, nil
}

// Disconnect applies a [command.Disconnect].
func Disconnect(tx *Tx, op *command.Disconnect) (txn.Result, error) {
	if len(op.Targets) > command.MaxMany {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "too many connection targets: %d (maximum %d)", len(op.Targets), command.MaxMany)
	}
	verb, known, err := lookUpVerb(tx, op.Verb)
	if err != nil {
		return txn.Result{}, err
	}
	source, err := sourceOf(tx, &op.Source)
	if err != nil {
		return txn.Result{}, err
	}
	if verb.name == entity.VerbGroups {
		if err := checkLeaving(tx, source.ID, op.Targets); err != nil {
			return txn.Result{}, err
		}
	}
	from, bytesLeft := source.end(), command.MaxManyBytes
	res := txn.NewResult(len(op.Targets))
	res.Source = source.ID
	unseen := false
	res.Handled, err = tx.EachItem(len(op.Targets), func(i int) error {
		target, found, err := resolve(tx, &op.Targets[i])
		if err != nil || !found {
			return err
		}
		e := edge{source: from, verb: verb.id, target: target.end()}
		connected := false
		if known {
			if e.eseq, connected, err = storage.Connected(tx.Batch, tx.App, e.source, e.verb, e.target); err != nil {
				return err
			}
		}
		seen, err := canRead(tx, &target)
		if err != nil {
			return err
		}
		if seen && (connected || !op.Strict) {
			if bytesLeft -= len(target.JSON); bytesLeft < 0 && len(res.Entities) > 0 {
				return txn.ErrFull
			}
			target.JSON = bytes.Clone(target.JSON)
			res.Add(target.collection, target.Entity)
			res.Collections = append(res.Collections, target.collection.Name)
		}
		if !connected {
			return nil
		}
		unseen = unseen || !seen // The caller may remove the connection even if they cannot read its target.
		return removeConnection(tx, &e)
	})
	if err != nil {
		return txn.Result{}, err
	}
	if len(res.Entities) == 0 && !unseen && res.Handled == len(op.Targets) {
		return txn.Result{}, errTargetNotFound()
	}
	touchMemberships(tx, verb.name)
	return res, refreshEdgeFlags(tx, &res)
}

// removeConnection removes an edge without deleting either of its entities.
func removeConnection(tx *Tx, e *edge) error {
	written, err := dropEdge(tx, e)
	tx.batchUsage.bytes += written
	return err
}

// touchMemberships invalidates the application's cached account data if the verb represents a group
// or role membership.
func touchMemberships(tx *Tx, verb string) {
	if entity.ReservedVerb(verb) {
		tx.TouchPrincipals()
	}
}

// refreshEdgeFlags recomputes HasOut and HasIn for the entities in res. The flags may be stale,
// because processing one entity can remove edges of an entity that is already in res.
func refreshEdgeFlags(tx *Tx, res *txn.Result) (err error) {
	for i := range res.Entities {
		e := &res.Entities[i]
		end := entity.End{Collection: res.Where[i], Seq: e.Seq}
		if e.HasOut {
			if e.HasOut, err = hasEdges(tx, end, keys.Outbound); err != nil {
				return err
			}
		}
		if e.HasIn {
			if e.HasIn, err = hasEdges(tx, end, keys.Inbound); err != nil {
				return err
			}
		}
	}
	return nil
}
