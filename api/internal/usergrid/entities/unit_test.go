package entities

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func TestLimitOf(t *testing.T) {
	for text, want := range map[string]int{
		"": 10, "0": 10, "-5": 10, "x": 10, "1.5": 10, "7": 7, " 7 ": 7, "1000": 1000, "1001": 1000,
		"99999999999999999999999": 1000, "-99999999999999999999999": 10,
	} {
		if got := LimitOf(text, DefaultLimit); got != want {
			t.Errorf("LimitOf(%q) = %d, want %d", text, got, want)
		}
	}
}

func TestParseQuery(t *testing.T) {
	for text, want := range map[string]string{
		"": "select *", "  ": "select *", "*": "select *", " * ": "select *", "SELECT  *": "select *", "a = 1": "select * where a = 1",
		"select%20*": "select *", "select+%2A": "select *", "%2A": "select *", "a%20%3D%201": "select * where a = 1",
		"a = '1%2B1'": "select * where a = '1%2b1'", "a = '100%'": "select * where a = '100%'", "a = '%20'": "select * where a = '%20'",
	} {
		q, err := ParseQuery(text)
		if err != nil || q.String() != want {
			t.Errorf("%q: %v, %v, want %s", text, q, err, want)
		}
	}
	for _, text := range []string{"%", "%zz", "select%20", "a = %"} {
		if q, err := ParseQuery(text); err == nil {
			t.Errorf("ParseQuery(%q) = %s, want an error", text, q)
		}
	}
}

func TestCutMatrix(t *testing.T) {
	for segment, want := range map[string]string{
		"likes": "likes []", "users;ql=age%3E20;limit=100": "users [{limit 100} {ql age>20}]", "a;b": "a;b []", "x;ql=n%20=%20'a;b'": "x [{ql n = 'a;b'}]", ";limit=1": " [{limit 1}]",
		"a%3Blimit=5": "a;limit=5 []", "a%3blimit=5;limit=1": "a;limit=5 [{limit 1}]", "x;ql=n='a%3Blimit=5'": "x [{ql n='a;limit=5'}]", "a;LIMIT=5": "a;LIMIT=5 []",
	} {
		path, err := wire.SplitPath("/" + segment)
		if err != nil {
			t.Fatal(err)
		}
		if name, own := CutParams(path[0]); fmt.Sprint(name, " ", own) != want {
			t.Errorf("%q: %s %v, want %s", segment, name, own, want)
		}
	}
}

func TestPagesOfLongNames(t *testing.T) {
	const length, perPage = 512, maxNamesBytes / 512
	name := func(i int) string { return fmt.Sprintf("%0*d", length, i) }
	var page []string
	last := ""
	for collection := range 3 {
		for i := range perPage {
			page = append(page, name(3*i+collection))
		}
		page, last = pageOfNames(page, name(0), last)
	}
	if len(page) != perPage || page[0] != name(1) || last != name(perPage) {
		t.Errorf("page has %d names and ends at %s", len(page), last)
	}
}

func TestPageWriterKeepsFewLargeMasks(t *testing.T) {
	const app, collections = 7, entity.CollectionID(10)
	state, settings := storagetest.Open(t, storagetest.NewDisk()).State(), entity.DefaultSettings()
	settings.Modeled, settings.Model.Hidden = true, []string{strings.Repeat("x", maxFilterBytes/2)}
	b := state.NewBatch(1)
	for id := range collections {
		b.Set(keys.AppendSettings(nil, 1, app, id), entity.AppendSettings(nil, &settings))
	}
	if err := errors.Join(b.Commit(), b.Close()); err != nil {
		t.Fatal(err)
	}
	v := state.View(1)
	defer v.Close()
	c := &Call{handlers: New(Parts{}), Type: schema.Group.Type(), Req: &wire.Request{App: &wire.Application{Number: app}, Principal: &auth.Principal{}}}
	c.requestState = &requestState{}
	s := c.NewPageWriter(v, &query.Request{Query: wholeEntities}, nil, func(*schema.Type) string { return "/" })
	for id := range collections {
		if _, err := s.shape(id); err != nil || len(s.shapes) > 2 {
			t.Fatalf("writer keeps %d masks (error: %v)", len(s.shapes), err)
		}
	}
}

func TestWriteByQueryCachesFewRuleMatchers(t *testing.T) {
	v := storagetest.Open(t, storagetest.NewDisk()).State().View(1)
	defer v.Close()
	req, done := wire.Internal(t.Context(), &wire.Application{Number: entity.FirstApp}, &auth.Principal{}, auth.Access{})
	defer done()
	w, cache := conditionalWriter{call: &Call{Req: req}}, ruleMatchers{}
	for id := range entity.CollectionID(3 * maxRuleMatchers) {
		allowed, err := w.ruleAllows(v, &Change{Row: query.Row{Collection: id + 1}}, cache)
		if err != nil || !allowed || len(cache) > maxRuleMatchers {
			t.Fatalf("collection %d: allowed is %t with %d matchers; error %v", id+1, allowed, len(cache), err)
		}
	}
}

// oneByOneCluster creates one entity for each command, in an oversized buffer. It records whether
// the request still held such a buffer when it proposed the next command.
type oneByOneCluster struct {
	Cluster
	last      []entity.Entity
	uncharged bool
}

func (c *oneByOneCluster) Propose(_ context.Context, _ entity.AppID, cmd command.Command) (command.Outcome, error) {
	c.uncharged = c.uncharged || c.last != nil && cap(c.last[0].JSON) > 1024
	c.last = []entity.Entity{{JSON: append(make([]byte, 0, 1<<20), "{}"...)}}
	return command.Outcome{Entities: c.last, Remaining: len(cmd.Op.(command.CreateEntities).Items) - 1}, nil
}

func TestEachOutcomeOfAContinuedCommandIsCharged(t *testing.T) {
	req, done := wire.Internal(t.Context(), &wire.Application{Number: entity.FirstApp}, &auth.Principal{}, auth.Access{})
	defer done()
	node := new(oneByOneCluster)
	c := (&Handlers{parts: Parts{Cluster: node}}).NewCall(req)
	out, err := c.ProposeIn(entity.FirstApp, command.Unrestricted(), command.CreateEntities{Items: make([]command.NewEntity, 3)}, Nth(0))
	if err != nil || len(out.Entities) != 3 || node.uncharged {
		t.Errorf("got %d entities and error %v; an outcome was uncharged: %t", len(out.Entities), err, node.uncharged)
	}
}
