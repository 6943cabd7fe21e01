package notifications

import (
	"maps"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Config contains the dependencies and settings for [Kinds].
type Config struct {
	UniqueTokens bool `key:"push-unique-tokens,noflag" default:"true" help:"removes a push token from all other devices when a device registers it"`

	Push     Push
	Secrets  Secrets
	Engine   *query.Engine
	Protocol func() uint32 // returns the cluster's protocol version
}

// Secrets encrypts and decrypts notifier secrets. They cannot be hashed, because sending a
// notification requires the plaintext.
type Secrets interface {
	Seal(owner entity.ID, kind byte, secret []byte) ([]byte, error)
	Open(owner entity.ID, kind byte, sealed []byte) ([]byte, error)
}

// Names of the collections and path segments for notifications and their recipients.
const (
	notificationCollection = "notifications"
	notifierCollection     = "notifiers"
	receiptCollection      = "receipts"
	deviceCollection       = "devices"
	userCollection         = "users"
	groupCollection        = "groups"
	queueWord              = "queue"
	queueCollection        = "queues"
)

// Kinds returns the collection definitions for notifications, notifiers, devices and receipts. It
// also returns definitions that extend users and groups so that they can receive notifications.
func Kinds(cfg Config) []entities.Kind {
	route := func(first handler, suffixes map[string]handler) *router {
		return &router{cfg: &cfg, recipients: Recipients{cfg.Engine}, first: first, suffixes: suffixes}
	}
	receiptsBy := func(property string) func(*call, entities.PathSelection) (*wire.Response, error) {
		return func(c *call, p entities.PathSelection) (*wire.Response, error) { return c.receiptsOf(p, property) }
	}
	notifications := route((*call).interceptNotifications, map[string]handler{
		receiptCollection: readOnly("receipts and queues of notifications", receiptsBy("notificationuuid")),
		queueCollection:   readOnly("receipts and queues of notifications", (*call).serveQueue),
	})
	devices := route((*call).interceptDevices, map[string]handler{
		notificationCollection: (*call).serveRecipientNotifications,
		receiptCollection:      readOnly("receipts of devices", receiptsBy("deviceid")),
		notifierCollection:     readOnly("notifiers of devices", (*call).listDeviceNotifiers),
	})
	receipts := route((*call).interceptReceipts, map[string]handler{
		notificationCollection: readOnly("notifications of receipts", (*call).notificationsOfReceipts),
	})
	owners := route(nil, map[string]handler{
		notificationCollection: (*call).serveRecipientNotifications,
		receiptCollection: func(c *call) (*wire.Response, bool, error) {
			return c.serveOwnedDevices(receiptCollection, c.receiptsOfDevices)
		},
		notifierCollection: func(c *call) (*wire.Response, bool, error) {
			return c.serveOwnedDevices(notifierCollection, c.notifiersOfDevices)
		},
	})
	return []entities.Kind{
		{
			Collection: notificationCollection, Listings: notifications.words(),
			Unimplemented: []string{receiptCollection, queueWord}, Collections: []string{receiptCollection, queueWord}, AfterUUID: []string{receiptCollection, queueCollection},
			Interceptor: notifications, WriteGuard: writeGuard{notificationCollection}, Renderer: notificationHooks{},
		},
		{
			Collection: deviceCollection, Listings: devices.words(),
			Members:       []entities.Membership{{Word: userCollection, Verb: entity.VerbDevices, Direction: keys.Inbound, Collection: userCollection, Exclusive: true}},
			Unimplemented: []string{receiptCollection}, Collections: []string{userCollection, receiptCollection}, AfterUUID: []string{receiptCollection},
			Interceptor: devices, WriteHooks: deviceHooks{devices},
		},
		{
			Collection: receiptCollection, Listings: receipts.words(), AfterUUID: []string{notificationCollection},
			Interceptor: receipts, WriteGuard: writeGuard{receiptCollection},
		},
		{Collection: notifierCollection, Audited: true, Interceptor: route((*call).interceptNotifiers, nil), WriteGuard: writeGuard{notifierCollection}},
		{
			Collection: userCollection, Listings: owners.words(),
			Members:     []entities.Membership{{Word: deviceCollection, Verb: entity.VerbDevices, Direction: keys.Outbound, Collection: deviceCollection, Exclusive: true}},
			Interceptor: owners,
		},
		{Collection: groupCollection, Listings: owners.words(), Interceptor: owners},
	}
}

// handler serves a request, or returns false to leave it to the next handler.
type handler func(*call) (resp *wire.Response, done bool, err error)

// router is the [entities.Interceptor] of one collection.
type router struct {
	cfg        *Config
	recipients Recipients
	first      handler            // called for every request, before the handlers in suffixes; may be nil
	suffixes   map[string]handler // handlers keyed by the plural form of the last path segment
}

func (r *router) call(c *entities.Call) *call { return &call{c, r.cfg, r.recipients} }

// words returns the final path segments that the router handles, in sorted order.
func (r *router) words() []string { return slices.Sorted(maps.Keys(r.suffixes)) }

func (r *router) Intercept(c *entities.Call) (*wire.Response, bool, error) {
	if r.first != nil {
		if resp, done, err := r.first(r.call(c)); done || err != nil {
			return resp, done, err
		}
	}
	segments := c.Segments()
	if len(segments) < 2 || len(r.suffixes) == 0 {
		return nil, false, nil
	}
	last, params := entities.CutParams(segments[len(segments)-1])
	serve := r.suffixes[inflect.Collection(last)]
	if params != nil || serve == nil {
		return nil, false, nil
	}
	return serve(r.call(c))
}

// readOnly returns a handler that serves GET requests by calling list with the entities selected by
// the path. The handler rejects all other methods.
func readOnly(what string, list func(*call, entities.PathSelection) (*wire.Response, error)) handler {
	return func(c *call) (*wire.Response, bool, error) {
		p, rest, err := c.SelectFromPath()
		switch {
		case err != nil:
			return nil, true, err
		case len(rest) != 1:
			return nil, false, nil
		case c.Req.Method() != "GET":
			return nil, true, fault.New(fault.UnsupportedAction, "%s are read-only", what)
		}
		resp, err := list(c, p)
		return resp, true, err
	}
}

// writeGuard is the [entities.WriteGuard] of a collection whose entities must be written through
// this package rather than through the generic handlers.
type writeGuard struct{ collection string }

func (g writeGuard) DenyCreate() error {
	return fault.New(fault.UnsupportedAction, "%s must be created and updated through their own collection", g.collection)
}

func (g writeGuard) DenyUpdate() error { return g.DenyCreate() }

type notificationHooks struct{}

type deviceHooks struct{ *router }

func (h deviceHooks) BeforeCreate(c *entities.Call, doc *document.Document, _ *command.NewEntity) error {
	return h.call(c).checkTokens(doc)
}

func (h deviceHooks) BeforeUpdate(c *entities.Call, doc *document.Document, t *command.Target) error {
	if err := authorizeUpdateByName(c, t); err != nil {
		return err
	}
	return h.call(c).checkTokens(doc)
}

// call holds the state of one request for notifications or a related collection.
type call struct {
	*entities.Call
	*Config
	Recipients
}

// forCollection returns a copy of the call that operates on another collection.
func (c *call) forCollection(collection string) *call {
	return &call{c.ForType(schema.Default(collection)), c.Config, c.Recipients}
}

// forBuiltIn is like [call.forCollection] for a collection that the application may have renamed.
func (c *call) forBuiltIn(collection string) (*call, error) {
	typ, err := c.BuiltInType(collection)
	return &call{c.ForType(typ), c.Config, c.Recipients}, err
}

// serveRecipientNotifications handles a path that names recipients and ends in /notifications.
func (c *call) serveRecipientNotifications() (*wire.Response, bool, error) {
	switch c.Req.Method() {
	case "POST":
		return c.notifyPath()
	case "GET":
		if resp, done, err := c.notificationsOf(); done || err != nil {
			return resp, done, err
		}
		return c.serveOwnedDevices(notificationCollection, c.notificationsOfDevices)
	}
	return nil, false, nil
}
