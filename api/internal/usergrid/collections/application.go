package collections

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	maxApplicationPatch = 64 << 10 // maximum size of the application properties in one request, in bytes
	maxNewCollections   = 1000     // maximum number of collections created by one request
	maxMergeAttempts    = 20       // maximum number of attempts to merge the sign-in settings
)

// Root serves requests for an application's root path, /{org}/{app}. It is called through
// [entities.Parts].
func (h *Handlers) Root(c *entities.Call) (*wire.Response, error) {
	if c.Req.Method() == "DELETE" {
		return nil, fault.New(fault.UnsupportedRest, "Delete must be done from the management endpoint")
	}
	if err := c.Req.Access.Check(auth.OpOf(c.Req.Method()), nil); err != nil {
		return nil, err
	}
	if c.Req.Method() == "PUT" {
		if err := h.updateApplication(c); err != nil {
			return nil, err
		}
	}
	return h.rootResponse(c)
}

// rootResponse returns a response that describes the application and its collections.
func (h *Handlers) rootResponse(c *entities.Call) (*wire.Response, error) {
	record, err := h.applicationRecord(c)
	if err != nil {
		return nil, err
	}
	if !c.ReadsEverything() && !c.Req.Access.May(auth.Get, nil) {
		redacted, err := c.Reader().Writes.Redacted(record)
		if err != nil {
			return nil, err
		}
		return c.Req.Root().Append(&redacted, &wire.Shape{Type: "application", Path: "/applications"}, nil), nil
	}
	var collections []storage.Collection
	var uncounted []string // collections whose counts are omitted because they could reveal hidden entities
	err = c.Read(func(v *storage.View) error {
		collections, err = storage.Collections(v, c.Req.App.Number)
		if err != nil {
			return err
		}
		for i := range collections {
			restricted, err := c.Viewer().WithoutBypass().RestrictedIn(v, c.Req.App.Number, collections[i].ID)
			if err != nil {
				return err
			}
			if restricted {
				uncounted = append(uncounted, collections[i].Name)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	renames, err := c.Renames()
	if err != nil {
		return nil, err
	}
	encoded, err := directory.AppendApplicationEntity(nil, c.Req.App, &record, collections, renames, c.Req.Access.Everything(), uncounted...)
	if err != nil {
		return nil, err
	}
	return c.Req.Root().AppendRaw(encoded), nil
}

// applicationRecord reads the application's record from the registry.
func (h *Handlers) applicationRecord(c *entities.Call) (e entity.Entity, err error) {
	err = cluster.Read(c.Req.Context(), h.cluster, entity.Management, func(v *storage.View) error {
		col, ok, err := storage.ReadCollection(v, entity.Management, command.Applications().Collection)
		if err != nil {
			return err
		}
		if ok {
			if e, ok, err = storage.ReadEntityByID(v, entity.Management, col.ID, c.Req.App.ID); err != nil {
				return err
			}
		}
		if !ok {
			return fault.New(fault.OrganizationApplicationNotFound, "application %s no longer exists", c.Req.App.ID)
		}
		return nil
	})
	return e, err
}

// updateApplication handles a PUT request for the application. It merges the properties in the body
// and creates the collections listed in the body's metadata.
func (h *Handlers) updateApplication(c *entities.Call) error {
	if c.Req.Principal.IsLimitedKey() {
		return fault.New(fault.Unauthorized, "an API key needs full access to change the application")
	}
	if err := c.Req.LimitBody(entities.MaxSettingsBody); err != nil {
		return err
	}
	text, err := c.Req.JSON()
	if err != nil {
		return err
	}
	if text == nil {
		return nil
	}
	if jsontext.First(text) != '{' {
		return fault.New(fault.JSONMapping, "body must be a JSON object")
	}
	patch := &document.Document{}
	var names []string
	var signIn []byte // keys to merge into the sign-in settings
	for m := range jsontext.Members(text) {
		name := m.Name()
		switch {
		case casefold.Equal(name, "metadata"):
			if names, err = collectionNames(m.Value); err != nil {
				return err
			}
			continue
		case directory.IsServerProperty(name):
			continue
		case casefold.Contains(directory.ApplicationSettings(), name) && !c.Req.Access.Everything():
			return fault.New(fault.Unauthorized, "only administrators of the application may set %s", strings.ToLower(name))
		case casefold.Contains(directory.SignInKeys(), name) && !jsontext.IsEmpty(m.Value):
			return fault.New(fault.IllegalArgument, `%s must be inside %s, as in {%[2]q: {%[1]q: ...}}`, name, directory.SignInProperty)
		}
		if m.Value, err = directory.CheckSetting(name, m.Value); err != nil {
			return err
		}
		value := document.AppendValue(nil, m.Value, name)
		if jsontext.IsEmpty(value) {
			value = []byte("null")
		}
		if casefold.Equal(name, directory.SignInProperty) {
			signIn = nil
			if !jsontext.IsEmpty(m.Value) {
				signIn = m.Value
			}
		}
		auditProperty(&c.Req.Audit, name, m.Value)
		patch.Set(name, m.Key, value)
	}
	c.SetSentPatch(patch)
	return h.applyUpdate(c, patch, names, signIn)
}

// auditProperty adds a validated application property to the detail of an audit event. It omits the
// names of custom properties and all values except the scalar values of the sign-in settings.
func auditProperty(a *wire.Audit, name string, value []byte) {
	switch {
	case !casefold.Contains(directory.ApplicationSettings(), name):
		a.AddDetail("custom_properties")
	case jsontext.IsEmpty(value):
		a.AddDetail(strings.ToLower(name) + "=null")
	case casefold.Equal(name, directory.SignInProperty):
		for m := range jsontext.Members(value) {
			if first := jsontext.First(m.Value); first == '{' || first == '[' {
				a.AddDetail(m.Name())
			} else {
				a.AddDetail(m.Name() + "=" + string(m.Value))
			}
		}
	default:
		a.AddDetail(strings.ToLower(name))
	}
}

// applyUpdate creates the named collections and patches the application's properties. It checks the
// patch first, so that a rejected request changes nothing. If signIn is not nil, it holds the keys
// to merge into the sign-in settings.
func (h *Handlers) applyUpdate(c *entities.Call, patch *document.Document, names []string, signIn []byte) error {
	for attempt := range maxMergeAttempts {
		if retry, err := h.tryUpdate(c, patch, names, signIn, attempt); !retry {
			return err
		}
	}
	return fault.New(fault.Overloaded, "too many concurrent updates of %s; retry later", directory.SignInProperty)
}

// tryUpdate makes one attempt of applyUpdate. It reports whether the update must be retried because
// another request changed the sign-in settings.
func (h *Handlers) tryUpdate(c *entities.Call, patch *document.Document, names []string, signIn []byte, attempt int) (retry bool, err error) {
	var guard []command.Op
	if signIn != nil {
		merged, check, err := h.directory.MergeSignInSettings(c.Req.Context(), c.Req.App.ID, signIn)
		if err != nil {
			return false, err
		}
		patch.SetAs(directory.SignInProperty, merged)
		guard = append(guard, check)
	}
	var text []byte
	if patch.Sent() {
		if text, err = patch.JSON(document.ForUpdate); err != nil {
			return false, err
		}
		if len(text) > maxApplicationPatch {
			return false, fault.New(fault.EntityTooLarge, "application properties must not exceed %d bytes (got %d)", maxApplicationPatch, len(text))
		}
		done, err := h.directory.AdmitPatch(c.Req.Context(), command.Applications().Collection, c.Req.App.ID, text)
		if err != nil {
			return false, err
		}
		defer done()
	}
	// Propose the command even if there are no collections to create, so that the outcome of a
	// request with an idempotency key is recorded in the application's partition.
	if attempt == 0 {
		if _, err := c.Propose(command.CreateCollections{Names: names}); err != nil {
			return false, err
		}
		if !patch.Sent() {
			return false, nil
		}
	}
	// The application's record is stored in the management application, where no row-level rules
	// apply.
	update := command.UpdateEntity{Rules: command.Applications(), Target: command.Target{ID: c.Req.App.ID}, Patch: text}
	_, err = c.ProposeIn(entity.Management, command.Unrestricted(), entities.Together(update, guard), entities.Step{Phase: entities.PhaseRegistry, Attempt: attempt})
	return signIn != nil && fault.Is(err, fault.Conflict), err
}

// collectionNames returns the collection names in a metadata object such as
// {"collections":{"widgets":{}}}.
func collectionNames(metadata []byte) ([]string, error) {
	var names []string
	for section := range jsontext.Members(metadata) {
		if !section.IsExactly("collections") {
			continue
		}
		for m := range jsontext.Members(section.Value) {
			if inflect.Collection(m.Name()) == "applications" {
				continue
			}
			t, err := schema.Of(m.Name())
			if err != nil {
				return nil, err
			}
			if len(names) == maxNewCollections {
				return nil, fault.New(fault.IllegalArgument, "too many new collections in one request (maximum %d)", maxNewCollections)
			}
			if !slices.Contains(names, t.Collection) {
				names = append(names, t.Collection)
			}
		}
	}
	return names, nil
}
