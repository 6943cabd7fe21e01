package query

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage"
)

func TestLargeTargetOfJoinIsLoadedOnce(t *testing.T) {
	const posts = 100
	c := newChat(newFixture(t))
	large := strings.Repeat("x", 250_000)
	c.commit(func(b *storage.Batch) {
		for i, room := range []string{`{"a":{"n":"b","other":"` + large + `"}}`, `{"a":{"n":"` + large + `"}}`, `{"a":{"n":"c"}}`} {
			c.rooms.add(b, roomID(i), 1, 1, room)
			for range posts {
				c.posts.insert(b, `{"room":%q}`, roomID(i))
			}
		}
	})
	for _, text := range []string{"order by room.a.n", "select room.a.n as n, count(*) group by n"} {
		page, err := c.page(new(c.request(Viewer{}, text)))
		c.must(err)
		if most := 30 * posts; page.Examined > most {
			t.Errorf("%s examined %d keys, want at most %d", text, page.Examined, most)
		}
		if page.Aggregation == nil {
			continue
		}
		rows, _ := page.Aggregation.Rows(10)
		for _, n := range []string{`"b"`, `"c"`, "null"} { // A value that is too large counts as missing.
			if !strings.Contains(string(rows), `{"n":`+n+`,"count":100}`) {
				t.Errorf("got the groups %.200s, want one for %s", rows, n)
			}
		}
	}
}

func TestPruneObjectKeepsOnlyJoinedPaths(t *testing.T) {
	for object, want := range map[string]string{
		`{"x":1,"ab":2,"a":3}`:                        ``,
		`{"A":{"B":{"c":1},"x":2},"x":3}`:             `{"A":{"B":{"c":1}}}`,
		`{"a.b":1,"a.b.c":2,"a.bc":3}`:                `{"a.b":1,"a.b.c":2}`,
		`{"a":[{"b":1},{"x":2},3,[{"b":4}],{"b":5}]}`: `{"a":[{"b":1},{"b":5}]}`,
		`{"a":{"lat":1,"lng":2}}`:                     ``,
		`{"a":{"lat":1,"lng":2,"x":3}}`:               `{"a":{"lat":1}}`,
	} {
		if got := pruneObject([]byte(object), "", []string{"a.b", "a.lat"}); string(got) != want {
			t.Errorf("%s: got %s, want %s", object, got, want)
		}
	}
}
