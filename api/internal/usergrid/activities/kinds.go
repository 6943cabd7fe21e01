package activities

import (
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/keys"
)

// Kinds returns the [entities.Kind] values that enable the activities collection and add a feed and
// an outbox to users and groups.
func Kinds() []entities.Kind {
	lists := []entities.List{
		{Word: "feed", Key: keys.Feed, Collection: "activities", Post: postToFeed},
		{Word: "activities", Key: keys.Outbox, Collection: "activities", Post: postToOutbox},
	}
	return []entities.Kind{
		{Collection: "activities", WriteHooks: hooks{}, Orderer: hooks{}},
		{Collection: "users", Lists: lists},
		{Collection: "groups", Lists: lists},
	}
}

// hooks implements the special behavior of the activities collection.
type hooks struct{}

func (hooks) BeforeCreate(c *entities.Call, doc *document.Document, item *command.NewEntity) error {
	if err := prepareNewActivity(doc, item.Created, nil); err != nil {
		return err
	}
	if c.Req.Access.Everything() {
		return identifyNamedActor(c, doc)
	}
	user, isUser := c.Req.User()
	if isUser {
		identifyActor(doc, c.Req.Principal)
	}
	return checkActor(c, doc, user)
}

func (hooks) BeforeUpdate(_ *entities.Call, doc *document.Document, _ *command.Target) error {
	return prepareActivityUpdate(doc)
}

func (hooks) OrderQuery(c *entities.Call, v *storage.View, request *query.Request) error {
	return orderByPublished(c, v, request)
}
