package push

import (
	"fmt"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/notifier"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// route is a stored notifier together with its provider. Notifications store one payload per
// notifier, and devices store one token per notifier. A route is used to look up the payload and
// the token that belong to its notifier. It omits the notifier's properties, which can be large.
type route struct {
	number   entity.Seq
	id       entity.ID
	rev      entity.Seq
	name     string
	kind     string // provider name
	provider provider.Provider
}

// properties returns the names of the device properties that may store a token for the notifier, in
// order of precedence.
func (r *route) properties() []string {
	byID := r.id.String() + entity.TokenSuffix
	if r.name == "" {
		return []string{byID}
	}
	return []string{r.name + entity.TokenSuffix, byID}
}

// label returns the notifier's name, or its UUID if it is unnamed.
func (r *route) label() string {
	if r.name == "" {
		return r.id.String()
	}
	return r.name
}

// matchesKey reports whether a key in a notification's payloads refers to the notifier.
func (r *route) matchesKey(key string) bool {
	return (key != "" && casefold.Equal(key, r.name)) || strings.EqualFold(key, r.id.String())
}

// deviceToken is a device's token and the name of the property that stores it.
type deviceToken struct {
	property string
	token    provider.Token
}

// tokenOf returns the device's token for the notifier, and reports whether the device has such a
// token.
func (r *route) tokenOf(device []byte) (deviceToken, bool) {
	for _, property := range r.properties() {
		if value := valueOf(device, property); !isNull(value) {
			if t, ok := r.provider.Token(value); ok && t.Text != "" {
				return deviceToken{property: property, token: t}, true
			}
		}
	}
	return deviceToken{}, false
}

// valueOf returns the value of a device's property, or nil.
func valueOf(device []byte, property string) []byte {
	m, _ := jsontext.Find(device, property)
	return m.Value
}

// payloadOf returns the notification's payload for the notifier, or nil.
func (r *route) payloadOf(n *storedNotification) []byte {
	if n.content != nil {
		return r.provider.Compose(n.content)
	}
	for i := range n.payloads {
		if r.matchesKey(n.payloads[i].Name) && !isNull(n.payloads[i].Value) {
			return n.payloads[i].Value
		}
	}
	return nil
}

func newRoute(e *entity.Entity, set provider.Set) (*route, error) {
	if err := checkMembers("notifier", e.JSON); err != nil {
		return nil, err
	}
	o, err := jsontext.ParseFields(e.JSON)
	if err != nil {
		return nil, fmt.Errorf("decode notifier %s: %w", e.ID, err)
	}
	r := &route{number: e.Seq, id: e.ID, rev: e.Rev, name: textOf(o, "name"), kind: textOf(o, "provider")}
	if len(r.name) > notifier.MaxName {
		r.name = "" // The notifier is addressed only by its UUID.
	}
	r.provider = set[r.kind]
	if r.provider == nil {
		return nil, fmt.Errorf("notifier %s has unknown provider %.64q", e.ID, r.kind)
	}
	return r, nil
}

// routeByNumber loads the notifier with the given sequence number, and its properties. It returns
// nil if the notifier does not exist.
func routeByNumber(v storage.Reader, app entity.AppID, number entity.Seq, set provider.Set) (*route, []byte, error) {
	c, ok, err := storage.ReadCollectionID(v, app, notifiers)
	if err != nil || !ok {
		return nil, nil, err
	}
	e, ok, err := storage.ReadEntity(v, app, c, number)
	if err != nil || !ok {
		return nil, nil, err
	}
	r, err := newRoute(&e, set)
	return r, e.JSON, err
}

// routesOf returns the notifiers named in a notification's payloads, in payload order. Deleted
// and repeated notifiers are skipped.
func routesOf(v storage.Reader, app entity.AppID, n *storedNotification, set provider.Set) ([]*route, error) {
	c, ok, err := storage.ReadCollectionID(v, app, notifiers)
	if err != nil || !ok {
		return nil, err
	}
	var list []*route
	seen := map[entity.Seq]bool{}
	for i := range n.payloads {
		if isNull(n.payloads[i].Value) {
			continue
		}
		e, ok, err := findNotifier(v, app, c, n.payloads[i].Name)
		if err != nil {
			return nil, err
		}
		if !ok || seen[e.Seq] {
			continue
		}
		seen[e.Seq] = true
		r, err := newRoute(&e, set)
		if err != nil {
			return nil, err
		}
		list = append(list, r)
	}
	return list, nil
}

func findNotifier(v storage.Reader, app entity.AppID, c entity.CollectionID, key string) (entity.Entity, bool, error) {
	if id, ok := entity.ParseID(key); ok {
		e, found, err := storage.ReadEntityByID(v, app, c, id)
		if err != nil {
			return e, found, err
		}
		if found {
			return e, true, nil
		}
	}
	return storage.ReadEntityByAlias(v, app, c, "name", key)
}
