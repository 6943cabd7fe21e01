package changes

import (
	"github.com/trellisdb/trellis/api/internal/ext/teams"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
)

// This file serves live lists of teams, members and invitations. They have no journal. Instead, a
// feed reads them again whenever the version of the application's principals changes, and sends
// them like the rows of an aggregate if they differ.

// addTeamList adds the team list with the given path.
func (f *feed) addTeamList(path string) error {
	list, err := teams.ParseLiveList(path)
	if err != nil {
		return err
	}
	f.results.queries.add(len(f.queries))
	f.queries = append(f.queries, collectionQuery{teamList: list, query: &ql.Query{}, limit: 1})
	return nil
}

// teamListScope returns a scope that matches no entities. Its name contains the user's UUID, so
// that different users never share results.
func (f *feed) teamListScope(v *storage.View, q *collectionQuery) (*query.Scope, error) {
	if f.viewer.User.IsZero() || f.principal.AnonymousUser {
		return nil, fault.New(fault.Unauthorized, "live team lists require a signed-in user who is not anonymous")
	}
	return query.NewScope(v, f.app.Number, query.Collection{Name: q.text + "/" + f.viewer.User.String()}, q.query, f.viewer)
}

// refreshTeamList is like [feed.refresh], for a team list. u holds the previous result.
func (f *feed) refreshTeamList(w *worker, v *storage.View, i int, u *update) (*result, error) {
	if previous := u.results[i]; previous != nil && f.samePermissions(previous.readAt, u.seen) {
		return previous, nil
	}
	if err := w.enter(); err != nil {
		return nil, err
	}
	defer w.leave()
	rows, err := f.queries[i].teamList.Read(v, f.app.Number, f.viewer.User, func(read, size int) error {
		w.inUse = messageCopies * size
		return w.count(recordBytes + read)
	})
	if err != nil {
		return nil, err
	}
	next := rowsResult(rows, false)
	next.readAt = f.results.boundAt
	return next, nil
}
