package api

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// reservedWords holds the fixed path segments, such as "token", of the routes under /{org}/{app}.
// The server uses them to distinguish requests for those routes from requests for application data,
// whose path segments are chosen by clients.
type reservedWords struct {
	first map[string][]*route.Entry   // routes by their first segment
	users map[userPath][]*route.Entry // routes in the users collection
	exact []*route.Entry              // routes with the flag ReserveExact
	// These are the words of the routes that are closed to actions, by their position in the path.
	closedFirst, closedNested map[string]bool
}

// userPath identifies a route in the users collection.
type userPath struct {
	word   string // segment that follows the user, or the collection if there are only two
	length int    // number of segments
}

func userPathOf(segments []string) userPath {
	return userPath{strings.ToLower(segments[min(2, len(segments)-1)]), len(segments)}
}

func newReservedWords() reservedWords {
	return reservedWords{
		first: map[string][]*route.Entry{}, users: map[userPath][]*route.Entry{},
		closedFirst: map[string]bool{}, closedNested: map[string]bool{},
	}
}

// add reserves the word that identifies a route.
func (w *reservedWords) add(e *route.Entry) {
	word := strings.ToLower(e.Segments[0])
	closed := w.closedNested
	switch {
	case e.Flags.Has(route.ReserveExact):
		word, _ = lastWord(e)
		w.exact = append(w.exact, e)
	case word == schema.User.Type().Collection:
		key := userPathOf(e.Segments)
		word, w.users[key] = key.word, append(w.users[key], e)
	default:
		closed, w.first[word] = w.closedFirst, append(w.first[word], e)
	}
	if !e.Allow.Has(route.Actions) {
		closed[word] = true
	}
}

// addOperation records an operation of the data route, which reserves no word.
func (w *reservedWords) addOperation(e *route.Entry) {
	if word, _ := lastWord(e); e.Flags.Has(route.ClosedToActions) {
		w.closedNested[word] = true
	}
}

// isClosedToActions reports whether a lowercase word at position i of a path may refer to a route
// that is closed to actions. first is the first segment of that path.
func (w *reservedWords) isClosedToActions(word string, i int, first string) bool {
	if i == 0 || strings.HasPrefix(word, "_") {
		return w.closedFirst[word] || w.closedNested[word]
	}
	// After a plain collection name, the word is the name of an entity.
	_, byID := entity.ParseID(first)
	return w.closedNested[word] && (i > 1 || byID || strings.ContainsAny(first, ";\x00"))
}

// tablePath returns the path to look up in the application route table, with the name of the users
// collection normalized. It returns nil if the request is for application data. The result depends
// on the method, because some words are reserved only for certain methods. The boolean result
// reports whether the routes of that word leave the callers of other tenants to their policies.
func (w *reservedWords) tablePath(segments []string, method string) (path []string, open bool) {
	n := len(segments)
	if n == 0 {
		return nil, false
	}
	routes := w.first[strings.ToLower(segments[0])]
	for _, e := range routes {
		if !e.Flags.Has(route.ReservePath) || len(e.Segments) == n {
			return segments, areOpen(routes...)
		}
	}
	for _, e := range w.exact {
		if e.Method != method || len(e.Segments) != n {
			continue
		}
		if word, following := lastWord(e); segments[n-1-following] == word {
			return segments, areOpen(e)
		}
	}
	routes, users := w.users[userPathOf(segments)], schema.User.Type().Collection
	for _, e := range routes {
		if (e.Method == method || e.Flags.Has(route.ReservePath)) && inflect.Collection(segments[0]) == users {
			return append([]string{users}, segments[1:]...), areOpen(routes...)
		}
	}
	return nil, false
}

// areOpen reports whether all routes can be authorized without the caller's permissions.
func areOpen(routes ...*route.Entry) bool {
	return !slices.ContainsFunc(routes, func(e *route.Entry) bool {
		return !e.Allow.Has(route.Public | route.Self | route.OtherTenants)
	})
}

// explainReserved adds a hint to the error of a request that appears to use a reserved name as a
// data collection. isRoute reports whether the path belongs to the application's route table.
func explainReserved(req *wire.Request, segments []string, isRoute bool, err error) error {
	f, ok := errors.AsType[*fault.Error](err)
	if !ok || req.Renamed || len(segments) != 1 {
		return err
	}
	if strings.HasPrefix(segments[0], "_") || (!isRoute && schema.IsData(segments[0], 0)) {
		return err
	}
	typ, invalid := schema.Of(segments[0])
	if invalid != nil || typ.Grantee != schema.NoGrantee {
		return err
	}
	// Usergrid defines the wording of some errors, so they change only in applications with the
	// access mode "owner", which Usergrid does not have.
	creates := req.Method() == "POST"
	explain := false
	switch f.Code {
	case fault.NotFound, fault.EntityNotFound, fault.NotAllowed, fault.NotImplemented, fault.UnsupportedAction:
		explain = creates
	case fault.RequiredProperty, fault.IllegalArgument:
		explain = creates && typ.Default && req.App.Owned
	case fault.Unauthorized:
		explain = req.App.Owned && req.Principal.Kind == auth.AppUser
	}
	if !explain {
		return err
	}
	remedy := cmp.Or(typ.RenameHint(), "; store your own data under another name")
	return fault.Wrap(err, f.Code, "%s (the name %q is reserved for a built-in collection or route%s)", f.Message, segments[0], remedy).WithProperty(f.Property)
}
