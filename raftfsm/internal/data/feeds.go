package data

import (
	"bytes"
	"cmp"
	"strconv"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxInlineFanOut is the maximum number of feed entries (followers times activities) that a command
// writes itself. Larger fan-outs are handled by a background task.
const maxInlineFanOut = 256

// maxUrgentFanOut is the maximum number of feed entries (followers times activities) for which a
// fan-out task runs at urgent priority. Small fan-outs are urgent because a user may be waiting for
// the result.
const maxUrgentFanOut = 2000

// Post applies a [command.Post].
func Post(tx *Tx, op *command.Post) (txn.Result, error) {
	if err := checkPost(tx, op); err != nil {
		return txn.Result{}, err
	}
	own, to, err := publisher(tx, &op.By)
	if err != nil {
		return txn.Result{}, err
	}
	res, err := postedActivities(tx, op)
	if err != nil {
		return txn.Result{}, err
	}
	// Beyond this point, only a quota or an allowance can reject the command.
	for i := range res.Entities {
		e := &res.Entities[i]
		p := entity.ActivityRef{Seq: e.Seq, Published: publishedOf(e)}
		if op.By.Audience != entity.NoAudience {
			tx.edges.List(own, keys.Outbox, p)
		}
		tx.edges.List(own, keys.Feed, p)
		to.Activities = append(to.Activities, p)
	}
	if op.By.Audience == entity.NoAudience {
		return res, nil
	}
	return res, fanOut(tx, &to, op.Task)
}

func checkPost(tx *Tx, op *command.Post) error {
	renames, err := tx.Batch.Renames(tx.App)
	switch {
	case err != nil:
		return err
	case op.Create.Rules.Collection != renames.NameOf(txn.Activities):
		return command.Reject(fault.IllegalArgument, "only activities can be posted to a feed")
	case len(op.Create.Items) > entity.MaxFanOutActivities:
		return command.Reject(fault.IllegalArgument, "too many activities: %d (maximum %d)", len(op.Create.Items), entity.MaxFanOutActivities)
	case op.Task.IsZero():
		return command.Reject(fault.IllegalArgument, "missing task ID")
	}
	_, known, err := tables.Tasks.Get(tx.Batch, op.Task)
	if err != nil {
		return err
	}
	if known {
		return command.Reject(fault.Conflict, "task %s already exists", op.Task)
	}
	return nil
}

// publisher returns the user or group that the activities are posted to, and a description of the
// fan-out to other feeds. It rejects the command if that user or group does not exist.
func publisher(tx *Tx, by *command.Publisher) (own entity.End, to entity.FanOut, err error) {
	to.Audience = by.Audience
	for _, party := range [...]struct {
		collection string
		id         entity.ID
		end        *entity.End
	}{{"groups", by.Group, &to.Group}, {"users", by.User, &to.User}} {
		if party.id.IsZero() {
			continue
		}
		p, err := tx.Finder.ResolveExisting(&command.Ref{Collection: party.collection, Target: command.Target{ID: party.id}})
		switch {
		case err != nil:
		// Posting on behalf of another user requires permission to update that user.
		case party.collection == txn.Users && party.id != tx.By.User:
			err = tx.rules.CheckUpdate(p.Collection, &p.Entity)
		default:
			err = tx.rules.CheckRead(p.Collection, &p.Entity)
		}
		if err != nil {
			return own, to, err
		}
		*party.end = p.End()
		own = p.End()
	}
	user, group := !by.User.IsZero(), !by.Group.IsZero()
	valid := false
	switch by.Audience {
	case entity.NoAudience:
		valid = user != group
	case entity.Followers:
		valid = user && !group
	case entity.Members:
		valid = group && !user
	case entity.Friends:
		valid = user && group
		if valid {
			err = checkGroupMember(tx, to.User, to.Group)
		}
	}
	if !valid {
		err = command.Reject(fault.IllegalArgument, "audience type %d is invalid for this publisher", by.Audience)
	}
	return own, to, err
}

// checkGroupMember rejects the command if the user is not a member of the group.
func checkGroupMember(tx *Tx, user, group entity.End) error {
	verb, known, err := storage.VerbID(tx.Batch, tx.App, entity.VerbGroups)
	if err != nil {
		return err
	}
	member := false
	if known {
		if _, member, err = storage.Connected(tx.Batch, tx.App, user, verb, group); err != nil {
			return err
		}
	}
	if !member {
		return command.Reject(fault.ServiceResourceNotFound, "user is not a member of the group")
	}
	return nil
}

// postedActivities creates the activities of a Post operation, or finds the existing activity that
// the operation links to.
func postedActivities(tx *Tx, op *command.Post) (txn.Result, error) {
	if len(op.Create.Items) > 0 || op.Link.IsZero() {
		return createEntities(tx, &op.Create, func(i int) work.Units {
			// Charge in advance for finding the activity's "published" property.
			return work.Of(len(op.Create.Items[i].JSON), txn.PriceFindByte)
		})
	}
	c, e, err := tx.Finder.FindExisting(op.Create.Rules.Collection, nil, op.Link)
	if err == nil {
		err = tx.rules.CheckRead(c, &e)
	}
	if err == nil {
		err = tx.ChargeFind(e.JSON, 1) // Charge in advance for finding the activity's "published" property.
	}
	if err != nil {
		return txn.Result{}, err
	}
	e.JSON = bytes.Clone(e.JSON)
	return txn.ResultOf(c, e), nil
}

// publishedOf returns an activity's "published" property, or its creation time if that property is
// missing.
func publishedOf(e *entity.Entity) int64 {
	p, _ := jsontext.Find(e.JSON, "published")
	if n, err := strconv.ParseInt(string(p.Value), 10, 64); err == nil {
		return n
	}
	return e.Created
}

// fanOut adds activities to the feeds of their audience. It writes the feeds immediately for a
// small audience and schedules a task otherwise.
func fanOut(tx *Tx, to *entity.FanOut, task entity.ID) error {
	var err error
	if to.Until, err = tx.edges.NextNumber(); err != nil {
		return err
	}
	reach, err := storage.AudienceOf(tx.Batch, tx.App, to)
	if err != nil {
		return err
	}
	if reach.Size == 0 || len(to.Activities) == 0 {
		return nil
	}
	entries := reach.Size * uint64(len(to.Activities))
	if entries <= maxInlineFanOut {
		feeds, err := audienceFeeds(tx, &reach)
		if err == nil {
			err = tx.Budget.With(work.Optional, func() error { return addToFeeds(tx, to.Activities, feeds) })
		}
		if !txn.IsOverBudget(err) {
			return err
		}
		// The work budget ran out while reading the users or groups that own the feeds, because
		// those entities are large. Fall back to a background task, which will harmlessly repeat
		// the writes made so far.
	}
	priority := entity.Normal
	if entries <= maxUrgentFanOut {
		priority = entity.Urgent
	}
	return tx.PutTask(&entity.Task{
		ID: task, Kind: entity.TaskFanOut, App: tx.App, Priority: priority, State: entity.TaskReady,
		Created: tx.Time, Total: reach.Size, Body: entity.AppendFanOut(nil, to),
	})
}

// audienceFeeds returns the owners of all feeds that a fan-out delivers to.
func audienceFeeds(tx *Tx, reach *storage.AudienceEdges) (feeds []entity.End, err error) {
	lower, upper := keys.EdgeRange(tx.Partition, tx.App, keys.Inbound, reach.Near, reach.Verb)
	scanned := tx.Batch.Scan(lower, upper, func(key, _ []byte) bool {
		_, _, _, eseq, far, ok := keys.DecodeEdge(key)
		if !ok {
			err = fault.New(fault.Corrupt, "malformed edge key %x", key)
			return false
		}
		var reaches bool
		if reaches, err = reach.Includes(tx.Batch, eseq, far); reaches {
			feeds = append(feeds, far)
		}
		return err == nil
	})
	return feeds, cmp.Or(err, scanned)
}

// addToFeeds adds activities to feeds, skipping owners that no longer exist. It always processes
// the first feed, but returns txn.ErrOverBudget if the work budget runs out before a later one.
func addToFeeds(tx *Tx, list []entity.ActivityRef, feeds []entity.End) error {
	for i, owner := range feeds {
		if i > 0 && !tx.Meter.Charge(0) {
			return txn.ErrOverBudget
		}
		exists, err := tx.Finder.Exists(owner)
		if err != nil {
			return err
		}
		if !exists {
			continue
		}
		for _, p := range list {
			tx.edges.List(owner, keys.Feed, p)
		}
	}
	return nil
}

// Deliver applies a [command.Deliver].
func Deliver(tx *Tx, op *command.Deliver) (txn.Result, error) {
	if n := len(op.Activities); n > command.MaxDelivered || len(op.Feeds) > command.MaxDelivered || n*len(op.Feeds) > command.MaxDelivered {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "delivering %d activities to %d feeds exceeds the limit of %d feed entries", n, len(op.Feeds), command.MaxDelivered)
	}
	list, examined, err := existingActivities(tx, op.Activities)
	switch {
	case err != nil:
		return txn.Result{}, err
	case examined < len(op.Activities):
		return txn.Result{}, txn.ErrOverBudget
	}
	return txn.Result{}, addToFeeds(tx, list, op.Feeds)
}

// existingActivities returns the activities that still exist and the number of activities that it
// examined. It always examines the first activity, and stops early if the work meter reaches its
// limit.
func existingActivities(tx *Tx, all []entity.ActivityRef) (list []entity.ActivityRef, examined int, err error) {
	c, err := tx.Finder.OpenActivities()
	if err != nil {
		return nil, len(all), err
	}
	if !c.Exists {
		return nil, len(all), nil
	}
	for i, p := range all {
		if i > 0 && !tx.Meter.Charge(0) {
			return list, i, nil
		}
		exists, err := tx.Finder.Exists(entity.End{Collection: c.ID, Seq: p.Seq})
		if err != nil {
			return nil, 0, err
		}
		if exists {
			list = append(list, p)
		}
	}
	return list, len(all), nil
}

// Unlist applies a [command.Unlist].
func Unlist(tx *Tx, op *command.Unlist) (txn.Result, error) {
	if err := txn.CheckIDCount(op.IDs); err != nil {
		return txn.Result{}, err
	}
	owner, err := tx.Finder.ResolveExisting(&op.Owner)
	if err != nil {
		return txn.Result{}, err
	}
	if err := tx.rules.CheckRead(owner.Collection, &owner.Entity); err != nil {
		return txn.Result{}, err
	}
	// Like posting, removing an entry from another user's list counts as an update of that user.
	if owner.Collection.Name == txn.Users && owner.ID != tx.By.User {
		if err := tx.rules.CheckUpdate(owner.Collection, &owner.Entity); err != nil {
			return txn.Result{}, err
		}
	}
	end := owner.End()
	c, err := tx.Finder.OpenActivities()
	if err != nil {
		return txn.Result{}, err
	}
	bytesLeft := command.MaxManyBytes
	res := txn.NewResult(len(op.IDs))
	res.Handled, err = tx.EachItem(len(op.IDs), func(i int) error {
		e, found, err := tx.Finder.Find(c, &command.Target{ID: op.IDs[i]})
		if err != nil || !found {
			return err
		}
		readable, err := tx.rules.CanRead(c, &e)
		if err != nil {
			return err
		}
		if !readable {
			return nil
		}
		published, listed, err := storage.Listed(tx.Batch, tx.App, e.Seq, end, op.List)
		if err != nil {
			return err
		}
		if !listed {
			return nil
		}
		bytesLeft -= len(e.JSON)
		if bytesLeft < 0 && len(res.Entities) > 0 {
			return txn.ErrFull
		}
		e.JSON = bytes.Clone(e.JSON)
		tx.edges.Unlist(end, op.List, entity.ActivityRef{Seq: e.Seq, Published: published})
		res.Add(c, e)
		return nil
	})
	if err != nil {
		return txn.Result{}, err
	}
	if len(res.Entities) == 0 && res.Handled == len(op.IDs) {
		return txn.Result{}, command.Reject(fault.ServiceResourceNotFound, "activity not found in the feed")
	}
	return res, nil
}
