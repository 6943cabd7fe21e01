package api

import (
	"errors"
	"strings"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/inflect"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/storage/fault"
)

// changesWord is the last segment in the path of a live query.
const changesWord = schema.ChangesWord

// fileWord is the segment that follows an entity in a file URL.
const fileWord = "_file"

// reservedWords holds the fixed path segments, such as "token", of the routes under /{org}/{app}.
// The server uses them to distinguish requests for those routes from requests for application data,
// whose path segments are chosen by clients.
type reservedWords struct {
	prefixes map[string]bool          // words that are reserved as the first segment of any path
	leaves   map[string]bool          // words that are reserved only in single-segment paths
	actions  map[userAction]*endpoint // routes in the users collection
}

// userAction identifies a route in the users collection.
type userAction struct {
	word   string // last segment
	length int    // number of segments
}

// passkeysWord is the path segment of the passkey routes.
const passkeysWord = "_passkeys"

// actionWord returns the lowercase word that identifies a route in the users collection. It is the
// last segment, unless that is the ID of a passkey or a session.
func actionWord(segments []string) string {
	if len(segments) == 4 && (strings.EqualFold(segments[2], passkeysWord) || strings.EqualFold(segments[2], "_sessions")) {
		return strings.ToLower(segments[2])
	}
	return strings.ToLower(segments[len(segments)-1])
}

func newReservedWords() reservedWords {
	return reservedWords{prefixes: map[string]bool{}, leaves: map[string]bool{}, actions: map[userAction]*endpoint{}}
}

// add reserves the words in the pattern of endpoint e. The pattern is relative to an application.
func (w *reservedWords) add(pattern string, e *endpoint) {
	segments := strings.Split(strings.ToLower(strings.TrimPrefix(pattern, "/")), "/")
	switch last := segments[len(segments)-1]; {
	// Live query routes need no reserved word, because tablePath recognizes their last segment
	// itself.
	case last == changesWord:
	case segments[0] == schema.User.Type().Collection:
		w.actions[userAction{actionWord(segments), len(segments)}] = e
	default:
		w.prefixes[segments[0]] = true
	}
}

// tablePath returns the path to look up in the application route table, with the name of the users
// collection normalized. It returns nil if the request is for application data. The result depends
// on the method, because some words are reserved only for certain methods. The boolean result
// reports whether the path can be accessed without a permission.
func (w *reservedWords) tablePath(segments []string, method string) (path []string, open bool) {
	if len(segments) == 0 {
		return nil, false
	}
	if first := strings.ToLower(segments[0]); w.prefixes[first] || len(segments) == 1 && w.leaves[first] {
		return segments, first == "token" || first == "authorize" || first == "status" || first == passkeysWord || first == "_emailcode"
	}
	last := len(segments) - 1
	if method == "GET" && last < 2 && segments[last] == changesWord {
		return segments, false
	}
	if last == 0 || last > 1 && segments[2] == fileWord { // A file can have any name.
		return nil, false
	}
	word, users := actionWord(segments), schema.User.Type().Collection
	e := w.actions[userAction{word, len(segments)}]
	if e == nil || inflect.Collection(segments[0]) != users {
		return nil, false
	}
	switch word {
	// These path segments never refer to application data. Use their route even if it does not
	// support the request method, so that the client gets 405 (Method Not Allowed).
	case "token", "revoketoken", "revoketokens":
	default:
		if e.routes[method] == nil {
			return nil, false
		}
	}
	// Among the routes under the users collection, only the one that issues a token requires a
	// permission. The others, such as revoking a token or following an email link, are authorized
	// by the token in the request.
	return append([]string{users}, segments[1:]...), word != "token"
}

// rejectEntityBody rejects an attempt to create an entity at a route that would ignore the body and
// perform a destructive action. The routes themselves deny callers without full access.
func rejectEntityBody(req *wire.Request, segments []string) error {
	if req.Method() != "POST" || len(segments) != 1 || !req.Access.Everything() {
		return nil
	}
	word := strings.ToLower(segments[0])
	if word != "credentials" && word != "resetroles" {
		return nil
	}
	hasData, err := req.HasEntityData()
	if err == nil && hasData {
		err = fault.New(fault.IllegalArgument, "collection name %q is reserved for an API route, whose request body must be empty (nothing was changed)", word)
	}
	return err
}

// explainReserved adds a hint to the error of a request that appears to use a reserved name as a
// data collection. isRoute reports whether the path belongs to the application's route table.
func explainReserved(req *wire.Request, segments []string, isRoute bool, err error) error {
	f, ok := errors.AsType[*fault.Error](err)
	if !ok || len(segments) != 1 || strings.HasPrefix(segments[0], "_") || !isRoute && schema.IsData(segments[0]) {
		return err
	}
	typ, invalid := schema.Of(segments[0])
	if invalid != nil || typ.Grantee != schema.NoGrantee {
		return err
	}
	// Usergrid defines the wording of some errors, so they change only in applications with the
	// access mode "owner", which Usergrid does not have.
	creates, explain := req.Method() == "POST", false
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
	return fault.Wrap(err, f.Code, "%s (the name %q is reserved for a built-in collection or route; store your own data under another name)", f.Message, segments[0])
}
