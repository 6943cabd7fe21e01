package entities

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// PathNamed finds the entity identified by the leading path segments, in a collection whose entity
// names can contain slashes (see [PathSyntax]). The result n is the number of segments consumed.
// PathNamed tries a UUID first, then the longest run of segments that is the path of an existing
// entity, and finally the name property if [PathSyntax.ByName] is set. If no entity is found, t
// contains the longest candidate path.
func (c *Call) PathNamed(v *storage.View, segments []string) (t command.Target, n int, found bool, err error) {
	if id, ok := entity.ParseID(segments[0]); ok {
		t, err = c.Target(segments[0])
		return t, 1, !id.IsZero(), err
	}
	run := 0
	for run < len(segments) && !endsPath(c, segments[run]) {
		run++
	}
	var names []string
	for _, segment := range segments[:run] {
		name, _ := CutParams(segment)
		names = append(names, name)
	}
	for n = run; n > 0; n-- {
		t = targetNamed(c, document.CleanPath(strings.Join(names[:n], "/")))
		if t.Aliases[0].Value == "" {
			continue
		}
		_, found, err = c.Find(v, &t)
		if err != nil {
			return t, n, found, err
		}
		if found {
			return t, n, true, nil
		}
	}
	if run == 0 {
		return t, 0, false, nil
	}
	if c.Kind.Paths.ByName {
		id, ok, err := groupByName(c, v, names[0])
		if err != nil {
			return command.Target{ID: id}, 1, ok, err
		}
		if ok {
			return command.Target{ID: id}, 1, true, nil
		}
	}
	return targetNamed(c, document.CleanPath(strings.Join(names, "/"))), run, false, nil
}

// endsPath reports whether a segment terminates the slash-separated name of an entity of the call's
// type.
func endsPath(c *Call, segment string) bool {
	if _, isID := entity.ParseID(segment); isID || casefold.Contains(c.Kind.Paths.Terminators, segment) {
		return true
	}
	every, _, err := c.Selection(segment)
	return every || err != nil
}

// groupByName finds the newest group with the given name. Group names are not unique.
// It skips teams, because users choose their names and could otherwise capture requests for a
// group.
func groupByName(c *Call, v *storage.View, name string) (entity.ID, bool, error) {
	if ql.HasWildcard(name) {
		return entity.ID{}, false, nil
	}
	from, err := c.Source(v, c.Type)
	if err != nil {
		return entity.ID{}, false, err
	}
	named := &ql.Compare{Property: "name", Op: ql.Equal, Value: entity.Value{Class: entity.StringClass, String: casefold.String(strings.TrimSpace(name))}}
	for _, limit := range []int{1, MaxLimit} { // The newest group is almost never a team.
		page, err := c.Run(v, &query.Request{App: c.Req.App.Number, From: from, Query: &ql.Query{Where: named}, Limit: limit, Transient: true})
		if fault.Is(err, fault.Unauthorized) { // The name is hidden from the caller.
			return entity.ID{}, false, nil
		}
		if err != nil {
			return entity.ID{}, false, err
		}
		for _, id := range IDsOf(page.Rows) {
			_, isTeam, err := tables.Teams.In(c.Req.App.Number).Get(v, id)
			if err != nil {
				return id, false, err
			}
			if !isTeam {
				return id, true, nil
			}
		}
		if len(page.Rows) < limit {
			return entity.ID{}, false, nil
		}
	}
	return entity.ID{}, false, fault.New(fault.Conflict, "too many teams are named %.100q; address the group by its path or UUID", name)
}

// JoinPath merges the path segments that form an entity's name into a single segment. The
// collection must have a [PathSyntax], and the path must have at least two segments.
func JoinPath(c *Call) error {
	segment := c.Segments()[1]
	every, _, err := c.Selection(segment)
	if err != nil {
		return err
	}
	if every || strings.HasPrefix(segment, "_") || casefold.Contains([]string{"indexes"}, segment) {
		return nil
	}
	return c.Read(func(v *storage.View) error {
		t, n, _, err := c.PathNamed(v, c.Segments()[1:])
		switch {
		case err != nil:
			return err
		case n == 0:
			return c.MissingError()
		}
		name := t.ID.String()
		if t.ID.IsZero() {
			name = t.Aliases[0].Value
		}
		c.rewritePath(append([]string{c.Segments()[0], name}, c.Segments()[1+n:]...))
		return nil
	})
}
