package raftfsm

import (
	"bytes"
	"strconv"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/work"
)

// activities is the name of the collection whose entities appear in feeds and outboxes.
const activities = "activities"

// maxInlineFanOut is the maximum number of feed entries (followers times activities) that a command
// writes itself. Larger fan-outs are handled by a background task.
const maxInlineFanOut = 256

// maxUrgentFanOut is the maximum number of feed entries (followers times activities) for which a
// fan-out task runs at urgent priority. Small fan-outs are urgent because a user may be waiting for
// the result.
const maxUrgentFanOut = 2000

func (m *Machine) post(cmd *command.Command, op *command.Post) (result, error) {
	if err := m.checkPost(op); err != nil {
		return result{}, err
	}
	own, to, err := m.publisher(cmd.App, &op.By)
	if err != nil {
		return result{}, err
	}
	res, err := m.postedActivities(cmd, op)
	if err != nil {
		return result{}, err
	}
	// The command can no longer be rejected beyond this point.
	for i := range res.Entities {
		e := &res.Entities[i]
		p := entity.ActivityRef{Seq: e.Seq, Published: publishedOf(e)}
		if op.By.Audience != entity.NoAudience {
			m.listActivity(cmd.App, own, keys.Outbox, p)
		}
		m.listActivity(cmd.App, own, keys.Feed, p)
		to.Activities = append(to.Activities, p)
	}
	if op.By.Audience == entity.NoAudience {
		return res, nil
	}
	return res, m.fanOut(cmd, &to, op.Task)
}

func (m *Machine) checkPost(op *command.Post) error {
	switch {
	case op.Create.Rules.Collection != activities:
		return command.Reject(fault.IllegalArgument, "only activities can be posted to a feed")
	case len(op.Create.Items) > entity.MaxFanOutActivities:
		return command.Reject(fault.IllegalArgument, "too many activities: %d (maximum %d)", len(op.Create.Items), entity.MaxFanOutActivities)
	case op.Task.IsZero():
		return command.Reject(fault.IllegalArgument, "missing task ID")
	}
	_, known, err := storage.ReadTask(m.batch, op.Task)
	if err == nil && known {
		err = command.Reject(fault.Conflict, "task %s already exists", op.Task)
	}
	return err
}

// publisher returns the user or group that the activities are posted to, and a description of the
// fan-out to other feeds. It rejects the command if that user or group does not exist.
func (m *Machine) publisher(app entity.AppID, by *command.Publisher) (own entity.End, to entity.FanOut, err error) {
	to.Audience = by.Audience
	for _, party := range [...]struct {
		collection string
		id         entity.ID
		end        *entity.End
	}{{"groups", by.Group, &to.Group}, {"users", by.User, &to.User}} {
		if party.id.IsZero() {
			continue
		}
		p, found, err := m.resolve(app, &command.Ref{Collection: party.collection, Target: command.Target{ID: party.id}})
		if err == nil && !found {
			err = command.Reject(fault.ServiceResourceNotFound, "no such entity in collection %s", party.collection)
		}
		switch {
		case err != nil:
		// Posting on behalf of another user requires permission to update that user.
		case party.collection == users && party.id != m.caller.identity.User:
			err = m.checkUpdate(p.collection, &p.Entity)
		default:
			err = m.checkRead(p.collection, &p.Entity)
		}
		if err != nil {
			return own, to, err
		}
		*party.end = p.end()
		own = p.end()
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
		if valid = user && group; valid {
			err = m.checkGroupMember(app, to.User, to.Group)
		}
	}
	if !valid {
		err = command.Reject(fault.IllegalArgument, "audience type %d is invalid for this publisher", by.Audience)
	}
	return own, to, err
}

// checkGroupMember rejects the command if the user is not a member of the group.
func (m *Machine) checkGroupMember(app entity.AppID, user, group entity.End) error {
	verb, known, err := storage.VerbID(m.batch, app, entity.VerbGroups)
	member := false
	if err == nil && known {
		_, member, err = storage.Connected(m.batch, app, user, verb, group)
	}
	if err == nil && !member {
		err = command.Reject(fault.ServiceResourceNotFound, "user is not a member of the group")
	}
	return err
}

// postedActivities creates the activities of a Post operation, or finds the existing activity that
// the operation links to.
func (m *Machine) postedActivities(cmd *command.Command, op *command.Post) (result, error) {
	if len(op.Create.Items) > 0 || op.Link.IsZero() {
		return m.createEntities(cmd, &op.Create, func(i int) work.Units {
			// Charge in advance for finding the activity's "published" property.
			return work.Of(len(op.Create.Items[i].JSON), priceFindByte)
		})
	}
	c, err := m.open(cmd.App, activities, nil)
	if err != nil {
		return result{}, err
	}
	e, found, err := m.find(c, &command.Target{ID: op.Link})
	if err == nil && !found {
		err = command.Reject(fault.ServiceResourceNotFound, "no such entity in collection %s", activities)
	}
	if err == nil {
		err = m.checkRead(c, &e)
	}
	if err == nil {
		err = m.chargeFind(e.JSON, 1) // Charge in advance for finding the activity's "published" property.
	}
	if err != nil {
		return result{}, err
	}
	e.JSON = bytes.Clone(e.JSON)
	res := m.newResult(1)
	res.add(c, e)
	return res, nil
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

// listActivity adds an activity to a feed or outbox. It is idempotent.
func (m *Machine) listActivity(app entity.AppID, owner entity.End, list byte, p entity.ActivityRef) {
	m.key = keys.AppendListed(m.key[:0], m.cfg.Partition, app, owner, list, p.Published, p.Seq)
	m.batch.Set(m.key, nil)
	m.key = keys.AppendListedIn(m.key[:0], m.cfg.Partition, app, p.Seq, owner, list)
	m.value = keys.AppendPublished(m.value[:0], p.Published)
	m.batch.Set(m.key, m.value)
}

// unlistActivity removes an activity from a feed or outbox.
func (m *Machine) unlistActivity(app entity.AppID, owner entity.End, list byte, p entity.ActivityRef) {
	m.key = keys.AppendListed(m.key[:0], m.cfg.Partition, app, owner, list, p.Published, p.Seq)
	m.batch.Delete(m.key)
	m.key = keys.AppendListedIn(m.key[:0], m.cfg.Partition, app, p.Seq, owner, list)
	m.batch.Delete(m.key)
}

// fanOut adds activities to the feeds of their audience. It writes the feeds immediately for a
// small audience and schedules a task otherwise.
func (m *Machine) fanOut(cmd *command.Command, to *entity.FanOut, task entity.ID) error {
	var err error
	if to.Until, err = m.peekEdgeNumber(cmd.App); err != nil {
		return err
	}
	reach, err := storage.AudienceOf(m.batch, cmd.App, to)
	if err != nil || reach.Size == 0 || len(to.Activities) == 0 {
		return err
	}
	entries := reach.Size * uint64(len(to.Activities))
	if entries <= maxInlineFanOut {
		feeds, err := m.audienceFeeds(cmd.App, &reach)
		if err == nil {
			err = m.opportunistically(func() error { return m.addToFeeds(cmd.App, to.Activities, feeds) })
		}
		if !isOverBudget(err) {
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
	return m.recordTask(&entity.Task{
		ID: task, Kind: entity.TaskFanOut, App: cmd.App, Priority: priority, State: entity.TaskReady,
		Created: cmd.Time, Total: reach.Size, Body: entity.AppendFanOut(nil, to),
	})
}

// audienceFeeds returns the owners of all feeds that a fan-out delivers to.
func (m *Machine) audienceFeeds(app entity.AppID, reach *storage.AudienceEdges) (feeds []entity.End, err error) {
	lower, upper := keys.EdgeRange(m.cfg.Partition, app, keys.Inbound, reach.Near, reach.Verb)
	scanned := m.batch.Scan(lower, upper, func(key, _ []byte) bool {
		_, _, _, eseq, far, ok := keys.DecodeEdge(key)
		if !ok {
			err = fault.New(fault.Corrupt, "malformed edge key %x", key)
			return false
		}
		var reaches bool
		if reaches, err = reach.Includes(m.batch, eseq, far); reaches {
			feeds = append(feeds, far)
		}
		return err == nil
	})
	if err == nil {
		err = scanned
	}
	return feeds, err
}

// addToFeeds adds activities to feeds, skipping owners that no longer exist. It always processes
// the first feed, but returns errOverBudget if the work budget runs out before a later one.
func (m *Machine) addToFeeds(app entity.AppID, list []entity.ActivityRef, feeds []entity.End) error {
	for i, owner := range feeds {
		if i > 0 && !m.meter.Charge(0) {
			return errOverBudget
		}
		exists, err := m.exists(app, owner)
		if err != nil {
			return err
		}
		if !exists {
			continue
		}
		for _, p := range list {
			m.listActivity(app, owner, keys.Feed, p)
		}
	}
	return nil
}

func (m *Machine) exists(app entity.AppID, end entity.End) (bool, error) {
	m.key = keys.AppendEntity(m.key[:0], m.cfg.Partition, app, end.Collection, end.Seq)
	_, exists, err := m.get(m.key)
	return exists, err
}

func (m *Machine) deliver(cmd *command.Command, op *command.Deliver) (result, error) {
	if n := len(op.Activities); n > command.MaxDelivered || len(op.Feeds) > command.MaxDelivered || n*len(op.Feeds) > command.MaxDelivered {
		return result{}, command.Reject(fault.IllegalArgument, "delivering %d activities to %d feeds exceeds the limit of %d feed entries", n, len(op.Feeds), command.MaxDelivered)
	}
	return m.atomically(func() (result, error) {
		list, examined, err := m.existingActivities(cmd.App, op.Activities)
		switch {
		case err != nil:
			return result{}, err
		case examined < len(op.Activities):
			return result{}, errOverBudget
		}
		return result{}, m.addToFeeds(cmd.App, list, op.Feeds)
	})
}

// existingActivities returns the activities that still exist and the number of activities that it
// examined. It always examines the first activity, and stops early if the work meter reaches its
// limit.
func (m *Machine) existingActivities(app entity.AppID, all []entity.ActivityRef) (list []entity.ActivityRef, examined int, err error) {
	c, err := m.open(app, activities, nil)
	if err != nil || !c.Exists {
		return nil, len(all), err
	}
	for i, p := range all {
		if i > 0 && !m.meter.Charge(0) {
			return list, i, nil
		}
		exists, err := m.exists(app, entity.End{Collection: c.ID, Seq: p.Seq})
		if err != nil {
			return nil, 0, err
		}
		if exists {
			list = append(list, p)
		}
	}
	return list, len(all), nil
}

func (m *Machine) unlist(cmd *command.Command, op *command.Unlist) (result, error) {
	if err := checkIDCount(op.IDs); err != nil {
		return result{}, err
	}
	owner, found, err := m.resolve(cmd.App, &op.Owner)
	if err == nil && !found {
		err = errSourceNotFound(&op.Owner)
	}
	if err == nil {
		err = m.checkRead(owner.collection, &owner.Entity)
	}
	if err != nil {
		return result{}, err
	}
	end := owner.end()
	c, err := m.open(cmd.App, activities, nil)
	if err != nil {
		return result{}, err
	}
	bytesLeft := command.MaxManyBytes
	res := m.newResult(len(op.IDs))
	res.Handled, err = m.eachItem(len(op.IDs), func(i int) error {
		e, found, err := m.find(c, &command.Target{ID: op.IDs[i]})
		if err == nil && found {
			found, err = m.canRead(&locatedEntity{collection: c, Entity: e})
		}
		if err != nil || !found {
			return err
		}
		published, listed, err := storage.Listed(m.batch, cmd.App, e.Seq, end, op.List)
		if err != nil || !listed {
			return err
		}
		if bytesLeft -= len(e.JSON); bytesLeft < 0 && len(res.Entities) > 0 {
			return errFull
		}
		e.JSON = bytes.Clone(e.JSON)
		m.unlistActivity(cmd.App, end, op.List, entity.ActivityRef{Seq: e.Seq, Published: published})
		res.add(c, e)
		return nil
	})
	if err != nil {
		return result{}, err
	}
	if len(res.Entities) == 0 && res.Handled == len(op.IDs) {
		return result{}, command.Reject(fault.ServiceResourceNotFound, "activity not found in the feed")
	}
	return res, nil
}
