package notifications

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxUpdateAttempts is the maximum number of attempts to update an entity that is being modified
// concurrently.
const maxUpdateAttempts = 8

// interceptNotifiers handles requests that create or update notifiers. It leaves all other requests
// to the generic collection handlers.
func (c *call) interceptNotifiers() (*wire.Response, bool, error) {
	method := c.Req.Method()
	isWrite := method == "POST" || method == "PUT"
	if !isWrite || len(c.Segments()) > 2 || len(c.CollectionParams()) > 0 {
		return nil, false, nil
	}
	p := &entities.Params{URLQuery: c.Req}
	if len(c.Segments()) == 1 {
		if method == "PUT" && p.Selects() {
			return nil, true, fault.New(fault.UnsupportedAction, "cannot update notifiers by query; update one notifier per request")
		}
		resp, err := c.putNotifier(command.Target{})
		return resp, true, err
	}
	every, _, err := c.Selection(c.Segments()[1])
	switch {
	case err != nil:
		return nil, true, err
	case every && method == "POST":
		resp, err := c.putNotifier(command.Target{})
		return resp, true, err
	case every:
		return nil, true, fault.New(fault.UnsupportedAction, "cannot update notifiers by query; update one notifier per request")
	case method == "POST" || strings.HasPrefix(c.Segments()[1], "_"):
		return nil, false, nil
	}
	t, err := c.Target(c.Segments()[1])
	if err != nil {
		return nil, true, err
	}
	resp, err := c.putNotifier(t)
	return resp, true, err
}

// putNotifier updates the notifier that t identifies. It creates a notifier if t is zero or no such
// notifier exists.
func (c *call) putNotifier(t command.Target) (*wire.Response, error) {
	in, err := c.notifierInput()
	if err != nil {
		return nil, err
	}
	in.Force = strings.EqualFold(c.Req.Query("force"), "true")
	for range maxUpdateAttempts {
		e, found, err := c.storedNotifier(&t, &in)
		if err != nil {
			return nil, err
		}
		properties, secrets, err := c.Push.CheckNotifier(c.Req.Context(), in)
		if err != nil {
			return nil, err
		}
		doc, err := c.notifierDocument(&in, properties)
		if err != nil {
			return nil, err
		}
		var resp *wire.Response
		if found {
			resp, err = c.reviseNotifier(&e, doc, secrets)
		} else {
			resp, err = c.createNotifier(t, doc, secrets)
		}
		if !found || !fault.Is(err, fault.Conflict) {
			return resp, err
		}
	}
	return nil, fault.New(fault.Conflict, "notifier is being modified concurrently; retry later")
}

// storedNotifier reads the notifier that is being updated, and copies its properties and secrets
// into the input for validation.
func (c *call) storedNotifier(t *command.Target, in *NotifierInput) (e entity.Entity, found bool, err error) {
	in.Stored, in.StoredSecrets = nil, nil
	if t.ID.IsZero() && len(t.Aliases) == 0 {
		return e, false, nil
	}
	var sealed entity.Credential
	err = c.ReadLatest(func(v *storage.View) error {
		e, found, err = c.Find(v, t)
		if err != nil {
			return err
		}
		if !found {
			return nil
		}
		sealed, _, err = tables.Credentials.In(c.Req.App.Number).Of(e.ID).Get(v, entity.CredentialNotifier)
		return err
	})
	if err != nil {
		return e, false, err
	}
	if !found {
		return e, false, nil
	}
	in.Stored, in.StoredSecrets = e.JSON, []byte("{}")
	if len(sealed.Value) > 0 {
		in.StoredSecrets, err = c.Secrets.Open(e.ID, entity.CredentialNotifier, sealed.Value)
	}
	return e, true, err
}

// notifierDocument returns the stored form of a notifier's properties.
func (c *call) notifierDocument(in *NotifierInput, properties []byte) (*document.Document, error) {
	if err := wire.CheckJSON(properties); err != nil {
		return nil, err
	}
	doc, err := c.Normalize(properties, document.ForCreate, c.Now())
	if err != nil {
		return nil, err
	}
	doc.DropSealed(c.Type)
	for _, m := range in.Members {
		if m.Name == "projectId" || m.Name == "verified" || m.Name == "verifyMessage" { // The provider derives these.
			doc.Ignore(m.Name, m.Value)
		}
	}
	return doc, nil
}

func (c *call) createNotifier(t command.Target, doc *document.Document, secrets []byte) (_ *wire.Response, err error) {
	id, now := entities.NewID()
	switch {
	case !t.ID.IsZero():
		id = t.ID
	case len(t.Aliases) > 0:
		if err := c.SetNameFromPath(doc, t); err != nil {
			return nil, err
		}
	}
	if err := c.CheckName(doc, nil); err != nil {
		return nil, err
	}
	item := command.NewEntity{ID: id, Created: now, Modified: now}
	if !t.ID.IsZero() {
		if err := c.SetTimes(&item, doc); err != nil {
			return nil, err
		}
	}
	if item.JSON, err = doc.JSON(document.ForCreate); err != nil {
		return nil, err
	}
	if err := c.CheckIgnoredInNew(doc, &item); err != nil {
		return nil, err
	}
	sealed, err := c.sealNotifier(id, secrets)
	if err != nil {
		return nil, err
	}
	item.Credentials = []command.Credential{sealed}
	out, err := c.Propose(command.CreateEntities{Rules: c.Type.Rules(), Items: []command.NewEntity{item}})
	if err != nil {
		return nil, err
	}
	return c.Respond(out.Entities)
}

func (c *call) sealNotifier(id entity.ID, secrets []byte) (command.Credential, error) {
	if len(secrets) == 0 {
		secrets = []byte("{}")
	}
	sealed, err := c.Secrets.Seal(id, entity.CredentialNotifier, secrets)
	return command.Credential{Kind: entity.CredentialNotifier, Value: sealed}, err
}

// reviseNotifier writes the validated properties of a notifier. It returns a Conflict error if the
// notifier has changed since it was read.
func (c *call) reviseNotifier(e *entity.Entity, doc *document.Document, secrets []byte) (*wire.Response, error) {
	if err := c.CheckIgnored(doc, &command.Target{ID: e.ID}); err != nil {
		return nil, err
	}
	var removed []string
	for m := range jsontext.Members(e.JSON) {
		if !doc.Has(m.Name()) {
			removed = append(removed, m.Name())
		}
	}
	for _, key := range removed {
		doc.Set(key, jsontext.AppendString(nil, key), []byte("null"))
	}
	patch, err := doc.JSON(document.ForUpdate)
	if err != nil {
		return nil, err
	}
	sealed, err := c.sealNotifier(e.ID, secrets)
	if err != nil {
		return nil, err
	}
	out, err := c.Propose(command.Together{
		First: command.ReviseEntity{Rules: c.Type.Rules(), ID: e.ID, Rev: e.Rev, Patch: patch},
		Then:  []command.Op{command.SetCredential{Collection: c.Type.Collection, Owner: e.ID, Credential: sealed}},
	})
	if err != nil {
		return nil, err
	}
	return c.Respond(out.Entities)
}

// notifier looks up a notifier by UUID or name.
func (c *call) notifier(v *storage.View, name string) (entity.Entity, bool, error) {
	col, ok, err := storage.ReadCollectionID(v, c.Req.App.Number, notifierCollection)
	if err != nil || !ok {
		return entity.Entity{}, false, err
	}
	if id, isID := entity.ParseID(name); isID {
		e, found, err := storage.ReadEntityByID(v, c.Req.App.Number, col, id)
		if err != nil {
			return e, found, err
		}
		if found {
			return e, true, nil
		}
	}
	name = strings.TrimSpace(name)
	if name == "" {
		return entity.Entity{}, false, nil
	}
	return storage.ReadEntityByAlias(v, c.Req.App.Number, col, "name", name)
}

// briefNotifier is like notifier, but keeps only the properties that identify and interpret push
// tokens. The cost of checking a token then does not depend on the size of the notifier.
func (c *call) briefNotifier(v *storage.View, name string) (n entity.Entity, found bool, err error) {
	n, found, err = c.notifier(v.Transient(), name)
	if err != nil {
		return n, false, err
	}
	if !found {
		return n, false, nil
	}
	err = c.Req.Compute(len(n.JSON), func() error {
		var kept []jsontext.Member
		for _, property := range []string{"name", "provider"} {
			if m, ok := jsontext.Find(n.JSON, property); ok && len(m.Value) <= maxTokenBytes {
				kept = append(kept, m)
			}
		}
		n.JSON = jsontext.ObjectOf(kept...)
		return nil
	})
	return n, err == nil, err
}

// notifierOfToken returns the notifier name or UUID from the name of a push token property. It
// returns false for any other property.
func notifierOfToken(property string) (string, bool) {
	name, ok := strings.CutSuffix(casefold.String(property), entity.TokenSuffix)
	return name, ok && name != ""
}

// listDeviceNotifiers handles a GET request for the notifiers that a device is registered for.
func (c *call) listDeviceNotifiers(p entities.PathSelection) (resp *wire.Response, err error) {
	if p.SelectAll {
		return nil, fault.New(fault.UnsupportedAction, "request must select exactly one device to list its notifiers")
	}
	err = c.Read(func(v *storage.View) error {
		e, found, err := c.Find(v, &p.Target)
		if err != nil {
			return err
		}
		if !found {
			return c.MissingError()
		}
		ids, err := c.registeredNotifiers(v, &command.Target{ID: e.ID})
		if err != nil {
			return err
		}
		resp, err = c.listWhere(v, notifierCollection, c.Path+"/"+e.ID.String()+"/notifiers", anyOf("uuid", ids), len(ids) == 0)
		return err
	})
	return resp, err
}

// registeredNotifiers returns the IDs of the notifiers that a device is registered for, or nil if
// the device does not exist.
func (c *call) registeredNotifiers(v *storage.View, t *command.Target) (ids []entity.ID, err error) {
	e, found, err := c.forCollection(deviceCollection).Find(v, t)
	if err != nil || !found {
		return nil, err
	}
	for m := range jsontext.Members(e.JSON) {
		name, ok := notifierOfToken(m.Name())
		if !ok || len(ids) == entities.MaxLimit {
			continue
		}
		n, found, err := c.briefNotifier(v, name)
		if err != nil {
			return nil, err
		}
		if found && c.Push.HasToken(n.JSON, m.Value) {
			ids = append(ids, n.ID)
		}
	}
	return ids, nil
}

// anyOf returns a condition that matches if property equals any of the given UUIDs. It returns nil
// if ids is empty.
func anyOf(property string, ids []entity.ID) ql.Node {
	var list []ql.Node
	for _, id := range ids {
		list = append(list, &ql.Compare{Property: property, Op: ql.Equal, Value: entity.Value{Class: entity.StringClass, String: id.String()}})
	}
	switch len(list) {
	case 0:
		return nil
	case 1:
		return list[0]
	}
	return &ql.Or{List: list}
}

// listWhere responds with the entities of the named collection that match both the request's query
// and cond. The path argument is the path to report in the response. If the last argument is true,
// the caller already knows that nothing can match, and listWhere responds with an empty list
// without running the query.
func (c *call) listWhere(v *storage.View, name, path string, cond ql.Node, none bool) (*wire.Response, error) {
	collectionCall, err := c.forBuiltIn(name)
	if err != nil {
		return nil, err
	}
	queryReq, err := collectionCall.BuildQuery(&entities.Params{URLQuery: c.Req}, entities.DefaultLimit)
	if err != nil {
		return nil, err
	}
	resp := c.Req.Entities(path)
	if none {
		return resp, nil
	}
	if err := queryReq.Query.Restrict(cond); err != nil {
		return nil, err
	}
	if queryReq.From, err = collectionCall.Source(v, collectionCall.Type); err != nil {
		return nil, err
	}
	queryReq.Binding = []byte(path)
	page, err := c.Run(v, &queryReq)
	if err != nil {
		return nil, err
	}
	return resp, collectionCall.WritePage(v, resp, &queryReq, page)
}
