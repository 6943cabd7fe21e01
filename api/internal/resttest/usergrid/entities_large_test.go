package usergrid_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// TestPropertyNameCountIsUnlimited verifies that a collection accepts any number of distinct
// property names from any caller.
func TestPropertyNameCountIsUnlimited(t *testing.T) {
	r := newSharedRest(t)
	for i := range 30 {
		points := map[string]int{}
		for n := range 900 {
			points[fmt.Sprintf("%d-%d", i, n)] = 7
		}
		r.OK("POST", "/games", mustMarshal(map[string]any{"name": fmt.Sprint("g", i), "points": points}))
	}
	r.OK("POST", "/games", `{"name":"new","brandnew":7}`)
	for ql, want := range map[string]string{"brandnew = 7": "new", "points.17-899 = 7": "g17"} {
		if got := entityNames(r.Query("/games", ql)); !slices.Equal(got, []string{want}) {
			t.Errorf("%s: %v, want %s", ql, got, want)
		}
	}
	seen, cursor, pages := []any{}, "", 0
	for {
		a := r.OK("GET", "/games/indexes?cursor="+cursor, "")
		seen, cursor = append(seen, a.Fields["data"].([]any)...), a.Cursor()
		if pages++; cursor == "" {
			break
		}
	}
	if len(seen) != 30*900+6 || pages != 2 || !slices.IsSortedFunc(seen, func(a, b any) int { return strings.Compare(a.(string), b.(string)) }) {
		t.Errorf("%d names on %d pages", len(seen), pages)
	}
	r.Fails("GET", "/games/indexes?cursor=x", "", 400, "illegal_argument")
}

// TestGuestsCannotExhaustPropertyIndexes verifies that a guest who writes thousands of distinct
// property names cannot prevent other properties from being searched and sorted.
func TestGuestsCannotExhaustPropertyIndexes(t *testing.T) {
	guest, admin := newDefaultApp(t)
	for i := range 11 {
		random := map[string]any{"name": fmt.Sprint("d", i), "deviceModel": fmt.Sprint("A", i%10), "city": "Oslo"}
		for n := range 2000 {
			random[fmt.Sprintf("p%d-%d", i, n)] = n
		}
		guest.OK("POST", "/devices", mustMarshal(random))
	}
	guest.OK("PUT", "/devices/phone", `{"deviceModel":"X1"}`)
	admin.OK("POST", "/devices", `{"name":"old","deviceModel":"A00"}`)
	for ql, want := range map[string]string{
		"deviceModel = 'X1'": "phone", "deviceModel > 'A8'": "phone d9", "order by deviceModel desc": "phone d9 d8 d7 d6 d5 d4 d3 d2 d1 old d10 d0",
	} {
		if got := strings.Join(entityNames(admin.Query("/devices", ql)), " "); got != want {
			t.Errorf("%s: %s, want %s", ql, got, want)
		}
	}
}

func mustMarshal(v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return string(b)
}

func entityNames(a apitest.Response) (list []string) {
	for _, e := range a.Entities() {
		list = append(list, e["name"].(string))
	}
	return list
}

// TestSearchInScriptsWithoutSpaces verifies that a "contains" query can match any part of a string
// in a language such as Thai or Chinese, which does not separate words with spaces.
func TestSearchInScriptsWithoutSpaces(t *testing.T) {
	r := newSharedRest(t)
	for i, text := range []string{"กรุงเทพมหานคร", "เชียงใหม่", "北京市海淀区", "南京市鼓楼区"} {
		r.OK("POST", "/places", fmt.Sprintf(`{"name":"%d","text":"%s"}`, i, text))
	}
	for literal, want := range map[string]string{
		"กรุงเทพ": "0", "เทพ": "0", "กรุง*": "0", "北京": "2", "海淀": "2", "北京*": "2", "京": "3 2", "北京 南京": "3 2", "市": "3 2", "北京市鼓": "",
	} {
		if got := strings.Join(entityNames(r.Query("/places", "text contains '"+literal+"'")), " "); got != want {
			t.Errorf("%s: %s, want %s", literal, got, want)
		}
	}
}

// TestStringsAreMatchedVerbatim verifies that a query finds a string by its exact value, even if
// the string has surrounding whitespace or appears to be URL-encoded.
func TestStringsAreMatchedVerbatim(t *testing.T) {
	r := newSharedRest(t)
	for i, text := range []string{"Oslo ", " Bergen", "Tromsø\u00a0", "\u3000Tokyo", "Bodø\r\n", "http://x.example/?q=a%2Bb", "http://x.example/?q=a+b", "Oslo"} {
		r.OK("POST", "/texts", mustMarshal(map[string]any{"name": fmt.Sprint(i), "v": text}))
	}
	for literal, want := range map[string]string{
		"Oslo ": "7 0", "Oslo": "7", " Bergen": "1", "Tromsø\u00a0": "2", "\u3000Tokyo": "3", "Bodø\r\n": "4", "Bergen": "",
		"http://x.example/?q=a%2Bb": "6 5", "http://x.example/?q=a+b": "6", "Oslo* ": "7 0",
	} {
		if got := strings.Join(entityNames(r.Query("/texts", "v = '"+literal+"'")), " "); got != want {
			t.Errorf("%q: %s, want %s", literal, got, want)
		}
	}
}

// TestManyCollections verifies that an entity can be connected by its UUID, without a type, in an
// application with many collections.
func TestManyCollections(t *testing.T) {
	r := newSharedRest(t)
	one := r.OK("POST", "/a", `{"name":"one"}`).Entity()["uuid"].(string)
	for range 2 {
		list := map[string]any{}
		for range 700 {
			list[fmt.Sprintf("c%d", rand.Uint64())] = map[string]any{}
		}
		r.OK("PUT", "", mustMarshal(map[string]any{"metadata": map[string]any{"collections": list}}))
	}
	last := r.OK("POST", "/zzz", `{"name":"last"}`).Entity()["uuid"].(string)
	r.OK("POST", "/a/"+one+"/likes/"+last, "")
	if got := entityNames(r.OK("GET", "/a/one/likes", "")); !slices.Equal(got, []string{"last"}) {
		t.Errorf("connected entities = %v, want [last]", got)
	}
}
