package appconfig

import (
	"testing"

	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestDiffReportsPathThatDoesNotFollowItsReference(t *testing.T) {
	r, text, err := rule.Parse("owner.friends = ${user}", nil)
	if err != nil {
		t.Fatal(err)
	}
	s := entity.Settings{Stamp: `{"owner":"${user}"}`, Rules: entity.RowRules{{Text: text, Tree: r.Tree()}}}
	same := &command.CollectionChange{Settings: command.PutSettings{Rules: &s.Rules, Stamp: &s.Stamp, Schema: &s.Schema}}
	next := &target{changes: map[string]*command.CollectionChange{"posts": same}}
	next.Collections = map[string]*Collection{"posts": {}}
	changes, err := next.reviewRules(&state{settings: map[string]entity.Settings{"posts": s}})
	if err != nil || len(changes) != 1 || len(next.unresolved) != 1 {
		t.Errorf("got changes %v and error %v, want one change", changes, err)
	}
}
