package activities

import (
	"time"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// postToFeed returns the function that handles a POST request to a feed. The posted activity is
// added only to that feed.
func postToFeed(c *entities.Call, _ *storage.View, p *entities.Posting) (func() (*wire.Response, error), error) {
	return func() (*wire.Response, error) { return post(c, p, publisher(p)) }, nil
}

// postToOutbox prepares a POST request to the outbox of a user or group. The posted activities are
// published in the name of that user or group, and delivered to the user's followers or the group's
// members.
func postToOutbox(c *entities.Call, v *storage.View, p *entities.Posting) (func() (*wire.Response, error), error) {
	by := publisher(p)
	switch {
	case !p.Group.IsZero():
		by.Audience, by.Group = entity.Friends, p.Group
	case p.OwnerKind == schema.User:
		by.Audience = entity.Followers
	default:
		by.Audience = entity.Members
	}
	if p.OwnerKind == schema.User && p.Linked.IsZero() {
		user, found, err := storage.ReadEntity(v, c.Req.App.Number, p.End.Collection, p.End.Seq)
		if err != nil {
			return nil, err
		}
		if !found {
			return nil, entities.NotFound()
		}
		source := &query.Row{Collection: p.End.Collection, Entity: user}
		if user, err = c.Reader().CopySource(v, schema.User.Type(), source, "actor"); err != nil {
			return nil, err
		}
		p.Items.BeforeCreate = func(doc *document.Document, item *command.NewEntity) error {
			if err := prepareNewActivity(doc, item.Created, &user); err != nil {
				return err
			}
			return checkActor(c, doc, user.ID)
		}
	}
	return func() (*wire.Response, error) { return post(c, p, by) }, nil
}

// publisher returns a [command.Publisher] for the user or group that owns the feed or outbox being
// posted to.
func publisher(p *entities.Posting) (by command.Publisher) {
	if p.OwnerKind == schema.User {
		by.User = p.Owner
	} else {
		by.Group = p.Owner
	}
	return by
}

// post adds activities to a feed or an outbox. If the path names an existing activity, post adds
// that activity. Otherwise it creates activities from the request body, which may be an object or
// an array.
func post(c *entities.Call, p *entities.Posting, by command.Publisher) (*wire.Response, error) {
	op := command.Post{By: by, Create: command.CreateEntities{Rules: p.Items.Type.Rules()}, Link: p.Linked}
	if !p.Linked.IsZero() {
		return propose(c, p, op)
	}
	text, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	if text == nil {
		text = []byte("{}")
	}
	switch jsontext.First(text) {
	case '{':
		item, err := p.Items.NewItem(text)
		if err != nil {
			return nil, err
		}
		op.Create.Items = []command.NewEntity{item}
		return propose(c, p, op)
	case '[':
		create, err := p.Items.NewArray(text)
		if err != nil {
			return nil, err
		}
		op.Create = *create
		return propose(c, p, op)
	}
	return nil, fault.New(fault.JSONMapping, "body must be a JSON object")
}

// propose submits a Post command and returns a response that contains the posted activities. If the
// request has sync=true, it also waits until they have been delivered to all feeds.
func propose(c *entities.Call, p *entities.Posting, op command.Post) (*wire.Response, error) {
	var err error
	if op.Task, err = c.Req.NewID(); err != nil {
		return nil, err
	}
	out, err := c.Propose(op)
	if err != nil {
		return nil, err
	}
	resp, err := p.Respond(out.Entities)
	if err != nil {
		return nil, err
	}
	if (&entities.Params{URLQuery: c.Req}).Is("sync", "true") {
		return resp, waitForTasks(c, op.Tasks())
	}
	return resp, nil
}

// These constants control waitForTasks. They set its minimum and maximum polling intervals, and the
// time before the request's deadline at which it stops waiting.
const (
	minPollInterval = 2 * time.Millisecond
	maxPollInterval = 100 * time.Millisecond
	deadlineMargin  = time.Second
)

// waitForTasks waits until the tasks have finished or failed permanently, or until the request's
// deadline is near.
func waitForTasks(c *entities.Call, tasks []entity.ID) error {
	end := time.Now().Add(deadlineMargin)
	if deadline, ok := c.Req.Context().Deadline(); ok {
		end = deadline.Add(-deadlineMargin)
	}
	for n := 0; ; n++ {
		delay := backoff.Delay(minPollInterval, maxPollInterval, n)
		err := c.ReadLatest(func(v *storage.View) error {
			for ; len(tasks) > 0; tasks = tasks[1:] {
				t, found, err := tables.Tasks.Get(v, tasks[0])
				if err != nil {
					return err
				}
				if found && t.State == entity.TaskReady {
					return nil
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		if len(tasks) == 0 || time.Now().Add(delay).After(end) {
			return nil
		}
		if !backoff.Sleep(c.Req.Context(), delay) {
			return nil
		}
	}
}
