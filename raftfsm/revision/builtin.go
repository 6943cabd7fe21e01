package revision

import (
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const users, groups = "users", "groups"

// IsAccountWrite reports whether a patch changes only the state of a user's account. Such a write
// bypasses the hook and the schema, so that neither can block a confirmation or a suspension.
// A username or address is still checked if a user or guest writes it, or if it upgrades an
// anonymous user, which is a sign-up.
func (w *Writer) IsAccountWrite(patch []byte) bool {
	return w.Collection == users && model.HasOnlyAccountState(patch, !w.By.SubjectToRules && !w.Anonymous)
}

// isAnonymousSignIn reports whether the server creates e as an anonymous user, who has no profile
// to check and whose username is derived from the UUID.
func (w *Writer) isAnonymousSignIn(e *entity.Entity) bool {
	if w.By.SubjectToRules || !w.IsAccountWrite(e.JSON) {
		return false
	}
	username, _ := jsontext.FindText(e.JSON, "username")
	_, hasEmail := jsontext.Find(e.JSON, "email")
	return !hasEmail && strings.HasSuffix(username, e.ID.String())
}

// resetConfirmed sets an account's "confirmed" property to false if a patch changes the email
// address and does not itself set "confirmed". This must happen in the state machine, because an
// API handler cannot know which address is stored when the write is applied, for example in a batch
// or an update by query.
func (w *Writer) resetConfirmed(stored, patch, patched []byte) ([]byte, error) {
	accounts := users
	if w.App == entity.Management {
		accounts = command.Admins().Collection
	}
	if w.Collection != accounts {
		return patched, nil
	}
	// Searching the patch for "email" is not charged to the work budget, because it is cheap
	// compared with merging the patch.
	if _, sent := jsontext.Find(patch, "email"); !sent {
		return patched, nil
	}
	for _, object := range [][]byte{stored, patch, patched} {
		if err := chargeFind(w.Meter, object, 2); err != nil {
			return nil, err
		}
	}
	_, explicit := jsontext.Find(patch, "confirmed")
	confirmed, _ := jsontext.Find(stored, "confirmed")
	before, _ := jsontext.Find(stored, "email")
	after, _ := jsontext.Find(patched, "email")
	if explicit || string(confirmed.Value) != "true" {
		return patched, nil
	}
	sameEmail := len(before.Value)+len(after.Value) == 0 || equalFoldStrings(before, after)
	if sameEmail {
		return patched, nil
	}
	return Merge(w.Meter, w.Merger, patched, []byte(`{"confirmed":false}`))
}

// WithGroupName keeps a group's name in sync with its path. If the stored name equals the stored
// path and the patch changes the path, WithGroupName extends the patch to change the name as well.
// Without this, a lookup by the old path would still find the group through its name.
//
// A patch that repeats the old name is treated as if it did not set the name, because clients often
// send back the whole group with only the path changed. In other collections, the patch is returned
// unchanged.
func WithGroupName(collection string, stored, patch []byte) []byte {
	if collection != groups {
		return patch
	}
	path, given := jsontext.Find(patch, "path")
	if !given || jsontext.IsEmpty(path.Value) {
		return patch
	}
	name, _ := jsontext.Find(stored, "name")
	old, _ := jsontext.Find(stored, "path")
	if !equalFoldStrings(name, old) || equalFoldStrings(path, old) {
		return patch
	}
	if next, given := jsontext.Find(patch, "name"); given && !equalFoldStrings(next, name) {
		return patch
	}
	b := jsontext.Extend(patch)
	b.Name("name").Raw(path.Value)
	return b.Finish()
}

// equalFoldStrings reports whether two properties are equal strings, ignoring case and surrounding
// white space.
func equalFoldStrings(a, b jsontext.Member) bool {
	x, aIsString := a.Text()
	y, bIsString := b.Text()
	return aIsString && bIsString && casefold.Equal(strings.TrimSpace(x), strings.TrimSpace(y))
}
