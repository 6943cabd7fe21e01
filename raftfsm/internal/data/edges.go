package data

import (
	"bytes"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/edges"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// maxVerb is the maximum length of a verb, in bytes. It is part of the replication protocol.
const maxVerb = 256

// errTargetNotFound returns the rejection for a connection whose target does not exist.
func errTargetNotFound() error {
	return command.Reject(fault.ServiceResourceNotFound, "target entity of the connection not found")
}

// sourceOf returns the source entity of a connection. It rejects the command unless the caller may
// update that entity.
func sourceOf(tx *Tx, ref *command.Ref) (lookup.Located, error) {
	source, err := tx.Finder.ResolveExisting(ref)
	if err == nil {
		err = tx.rules.CheckUpdate(source.Collection, &source.Entity)
	}
	return source, err
}

// Connect applies a [command.Connect].
func Connect(tx *Tx, op *command.Connect) (txn.Result, error) {
	return addConnection(tx, op, nil)
}

// addConnection applies a [command.Connect]. Unless it imports the connection, it also fills a new
// follower's feed with earlier activities, and records which receipts predate a link to a device.
func addConnection(tx *Tx, op *command.Connect, imported *command.ImportEdge) (txn.Result, error) {
	isImport := imported != nil
	verb, known, err := lookUpVerb(tx, op.Verb)
	if err != nil {
		return txn.Result{}, err
	}
	source, err := sourceOf(tx, &op.Source)
	if err != nil {
		return txn.Result{}, err
	}
	sourceSize := len(source.JSON)
	source.JSON = nil
	if err := checkGroupLimit(tx, &source, verb, &op.Target); err != nil {
		return txn.Result{}, err
	}
	res, target, err := connectTarget(tx, op)
	if err != nil {
		return txn.Result{}, err
	}
	if verb.name == entity.VerbGroups { // A team cannot have been created or changed above.
		if err := tx.rules.CheckNotTeam(target.Collection, target.ID); err != nil {
			return txn.Result{}, err
		}
	}
	returned := &res.Entities[0]
	if !isImport && tx.Has(protocol.AffordedEdgeFlags) { // The slice of an import leaves enough budget.
		cost := edgeFlagCost(sourceSize, source.HasOut) + edgeFlagCost(len(returned.JSON), returned.HasIn)
		if err := tx.Afford(cost); err != nil {
			return txn.Result{}, err
		}
	}
	if isImport && verb.name == entity.VerbDevices {
		if err := checkNoOtherUser(tx, source.End(), verb.id, target.End()); err != nil {
			return txn.Result{}, err
		}
	}
	touchMemberships(tx, verb.name)
	if !known {
		tx.Catalog.RegisterVerb(tx.App, verb.name, verb.id)
	}
	e := edges.Edge{Source: source.End(), Verb: verb.id, Target: target.End()}
	if !isImport {
		e.FirstReceipt, err = tx.edges.NextReceipt(verb.name)
		if err != nil {
			return txn.Result{}, err
		}
	}
	fresh, err := tx.edges.Put(&e, verb.name, op.Keep)
	if err != nil {
		return txn.Result{}, err
	}
	if verb.name == entity.VerbDevices {
		if fresh && isImport && imported.HasSession {
			err = tx.edges.JoinSession(&e, entity.LinkSession{User: source.ID, Session: entity.ImportedSession})
		} else if !isImport {
			err = bindLink(tx, op, &e, source.ID, fresh)
		}
		if err != nil {
			return txn.Result{}, err
		}
	}
	if fresh && !isImport && isFollow(&source, &target, verb.name) {
		if err := backfillFeed(tx, &e); err != nil {
			return txn.Result{}, err
		}
	}
	if !source.HasOut {
		if err := markHasEdges(tx, e.Source, keys.Outbound); err != nil {
			return txn.Result{}, err
		}
	}
	if !returned.HasIn {
		if err := markHasEdges(tx, e.Target, keys.Inbound); err != nil {
			return txn.Result{}, err
		}
	}
	if entity.ReservedVerb(verb.name) {
		tx.Writer.NoteNewMember(target.Collection, target.ID)
	}
	returned.HasIn = true
	returned.HasOut = returned.HasOut || e.Source == e.Target
	res.Source = source.ID
	res.Collections = []string{target.Collection.Name}
	return res, nil
}

// connectTarget finds, updates or creates the entity that a Connect operation connects to. The
// returned result contains only that entity.
func connectTarget(tx *Tx, op *command.Connect) (txn.Result, lookup.Located, error) {
	if op.Create == nil && len(op.Patch) == 0 {
		p, found, err := tx.Finder.Resolve(&op.Target)
		if err == nil && found {
			err = tx.rules.CheckRead(p.Collection, &p.Entity)
		}
		if (err == nil && !found) || lookup.IsNotFound(err) {
			err = errTargetNotFound()
		}
		if err != nil {
			return txn.Result{}, p, err
		}
		p.JSON = bytes.Clone(p.JSON)
		return txn.ResultOf(p.Collection, p.Entity), p, nil
	}
	c, e, found, err := tx.Finder.LookUp(op.Rules.Collection, op.Rules.Unique, &op.Target.Target)
	if err != nil {
		return txn.Result{}, lookup.Located{}, err
	}
	visible := found
	if found && len(op.Patch) == 0 {
		if visible, err = isUpsertTarget(tx, c, &e, op.Create); err != nil {
			return txn.Result{}, lookup.Located{}, err
		}
	}
	change := command.UpdateEntity{Rules: op.Rules, Target: op.Target.Target, Patch: op.Patch, Create: op.Create}
	var res txn.Result
	switch {
	case !found:
		res, err = upsert(tx, &change, c)
	case len(op.Patch) > 0 || !visible:
		res, err = UpdateEntity(tx, &change)
	default:
		err = tx.rules.CheckRead(c, &e)
		e.JSON = bytes.Clone(e.JSON)
		res = txn.ResultOf(c, e)
	}
	if f := command.RejectionCause(err); f != nil && (f.Code == fault.ServiceResourceNotFound || f.Code == fault.UnexpectedEntityType) {
		err = errTargetNotFound()
	}
	if err != nil {
		return txn.Result{}, lookup.Located{}, err
	}
	return res, lookup.Located{Collection: c, Entity: res.Entities[0]}, nil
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
	from := source.End()
	bytesLeft := command.MaxManyBytes
	res := txn.NewResult(len(op.Targets))
	res.Source = source.ID
	unseen := false
	res.Handled, err = tx.EachItem(len(op.Targets), func(i int) error {
		target, found, err := tx.Finder.Resolve(&op.Targets[i])
		if err != nil || !found {
			return err
		}
		e := edges.Edge{Source: from, Verb: verb.id, Target: target.End()}
		connected := false
		if known {
			if e.Number, connected, err = storage.Connected(tx.Batch, tx.App, e.Source, e.Verb, e.Target); err != nil {
				return err
			}
		}
		seen, err := tx.rules.CanRead(target.Collection, &target.Entity)
		if err != nil {
			return err
		}
		if seen && (connected || !op.Strict) {
			bytesLeft -= len(target.JSON)
			if bytesLeft < 0 && len(res.Entities) > 0 {
				return txn.ErrFull
			}
			target.JSON = bytes.Clone(target.JSON)
			res.Add(target.Collection, target.Entity)
			res.Collections = append(res.Collections, target.Collection.Name)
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
func removeConnection(tx *Tx, e *edges.Edge) error {
	written, err := tx.edges.Drop(e)
	tx.Volume.Written += written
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
			if e.HasOut, err = tx.edges.HasEdges(end, keys.Outbound); err != nil {
				return err
			}
		}
		if e.HasIn {
			if e.HasIn, err = tx.edges.HasEdges(end, keys.Inbound); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkGroupLimit rejects the command if it would put a user other than the caller into more than
// [rule.MaxGroups] groups.
func checkGroupLimit(tx *Tx, source *lookup.Located, verb verbName, to *command.Ref) error {
	if !tx.By.SubjectToRules || verb.name != entity.VerbGroups || source.ID == tx.By.User {
		return nil
	}
	n, err := storage.EdgeCount(tx.Batch, tx.App, source.End(), keys.Outbound, verb.id)
	if err != nil {
		return err
	}
	if n < rule.MaxGroups {
		return nil
	}
	group, found, err := tx.Finder.Resolve(to)
	if err != nil {
		return err
	}
	if found {
		_, member, err := storage.Connected(tx.Batch, tx.App, source.End(), verb.id, group.End())
		if err != nil {
			return err
		}
		if member {
			return nil
		}
	}
	return command.Reject(fault.IllegalArgument, "user already belongs to %d groups; only that user or an administrator can add more", n)
}

// verbName is the name and ID of a connection verb within an application.
type verbName struct {
	name string // case-folded name
	id   entity.VerbID
}

// lookUpVerb looks up a connection verb and reports whether the application has already registered
// it. For an unregistered verb, v contains the ID that would be assigned.
func lookUpVerb(tx *Tx, name string) (v verbName, known bool, err error) {
	v.name = casefold.String(name)
	if v.name == "" || len(v.name) > maxVerb {
		return v, false, command.Reject(fault.IllegalArgument, "invalid connection name length: %d bytes", len(v.name))
	}
	v.id, known, err = tx.Catalog.Verb(tx.App, v.name)
	return v, known, err
}

// edgeFlagCost returns the cost of [markHasEdges] for an entity of the given size, in bytes. It
// rewrites the whole record, and is charged only afterward.
func edgeFlagCost(size int, isMarked bool) work.Units {
	if isMarked {
		return 0
	}
	return work.Of(size, txn.PriceReadByte+txn.PriceWriteByte)
}

// markHasEdges records that an entity has at least one edge.
func markHasEdges(tx *Tx, end entity.End, direction byte) error {
	written, err := tx.Writer.SetEdgeFlag(end, direction, true)
	tx.Volume.Written += written
	return err
}
