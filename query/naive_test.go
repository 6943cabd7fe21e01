package query

import (
	"bytes"
	"cmp"
	"encoding/json"
	"math"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file is a reference implementation of the query semantics in
// docs/reference/query-language.md. It favors simplicity over speed: it decodes entities with
// encoding/json and scans all of them.

// atom is a single value at a property path.
type atom struct {
	path string
	at   any // json.Number, string, bool, geoPoint, or nil for an array within an array
}

type geoPoint struct{ lat, lng float64 }

// atoms returns the property values of an entity that are covered by the index plan.
func atoms(d *doc, plan *entity.IndexPlan) []atom {
	if d.atoms == nil {
		d.atoms = allAtoms(d)
	}
	list := make([]atom, 0, len(d.atoms))
	for _, a := range d.atoms {
		if naiveCovers(plan, a.path) {
			list = append(list, a)
		}
	}
	return list
}

func allAtoms(d *doc) []atom {
	dec := json.NewDecoder(bytes.NewReader(d.JSON))
	dec.UseNumber()
	var root map[string]any
	if err := dec.Decode(&root); err != nil {
		panic(err)
	}
	var list []atom
	var walk func(path string, v any, element bool)
	walk = func(path string, v any, element bool) {
		switch v := v.(type) {
		case map[string]any:
			if len(v) == 2 && v["latitude"] != nil && v["longitude"] != nil {
				lat, _ := v["latitude"].(json.Number).Float64()
				lng, _ := v["longitude"].(json.Number).Float64()
				if math.Abs(lat) <= 90 && math.Abs(lng) <= 180 {
					list = append(list, atom{path, geoPoint{lat, lng}})
				}
				return
			}
			for name, below := range v {
				walk(strings.TrimPrefix(path+"."+strings.ToLower(name), "."), below, false)
			}
		case []any:
			if !element {
				for _, below := range v {
					walk(path, below, true)
				}
			} else { // A nested array counts only for "is null".
				list = append(list, atom{path, struct{}{}})
			}
		case string:
			if v != "" {
				list = append(list, atom{path, strings.ToLower(v)})
			}
		case json.Number, bool:
			list = append(list, atom{path, v})
		}
	}
	walk("", root, false)
	return append(list,
		atom{"uuid", d.ID.String()}, atom{"type", d.collection.typ},
		atom{"created", json.Number(big.NewInt(d.Created).String())}, atom{"modified", json.Number(big.NewInt(d.Modified).String())})
}

func naiveCovers(plan *entity.IndexPlan, path string) bool {
	if plan.None {
		return false
	}
	if plan.All || slices.Contains([]string{"uuid", "type", "name", "created", "modified"}, path) {
		return true
	}
	return slices.ContainsFunc(plan.Fields, func(f string) bool { return path == f || strings.HasPrefix(path, f+".") })
}

func exact(n json.Number) *big.Rat {
	i, ok := new(big.Int).SetString(n.String(), 10)
	if ok && i.IsInt64() {
		return new(big.Rat).SetInt(i)
	}
	f, _ := n.Float64()
	return new(big.Rat).SetFloat64(f)
}

func exactNumber(n entity.Number) *big.Rat {
	r := new(big.Rat).SetFloat64(n.Float)
	return r.Add(r, new(big.Rat).SetInt64(int64(n.Rest)))
}

func naiveMatch(n ql.Node, list []atom) bool {
	switch n := n.(type) {
	case nil:
		return true
	case *ql.And:
		return !slices.ContainsFunc(n.List, func(n ql.Node) bool { return !naiveMatch(n, list) })
	case *ql.Or:
		return slices.ContainsFunc(n.List, func(n ql.Node) bool { return naiveMatch(n, list) })
	case *ql.Exists:
		return slices.ContainsFunc(list, func(a atom) bool { return strings.HasPrefix(a.path+".", n.Property+".") })
	case *ql.Not:
		return !naiveMatch(n.Of, list)
	case *ql.Compare:
		return slices.ContainsFunc(list, func(a atom) bool { return a.path == n.Property && naiveCompare(n, a.at) })
	case *ql.Contains:
		return slices.ContainsFunc(list, func(a atom) bool {
			text, ok := a.at.(string)
			return ok && a.path == n.Property && naiveContains(text, n.Text)
		})
	case *ql.Within:
		return slices.ContainsFunc(list, func(a atom) bool {
			p, ok := a.at.(geoPoint)
			return ok && a.path == n.Property && float64(naiveDistance(n, p)) <= n.Meters*1000
		})
	}
	panic("node")
}

func naiveCompare(n *ql.Compare, at any) bool {
	order := 0
	switch at := at.(type) {
	case json.Number:
		if n.Value.Class != entity.NumberClass {
			return false
		}
		order = exact(at).Cmp(exactNumber(n.Value.Number))
	case string:
		if n.Value.Class != entity.StringClass {
			return false
		}
		if n.Op == ql.Equal && strings.Contains(n.Value.String, "*") {
			return naiveGlob([]rune(n.Value.String), []rune(at))
		}
		order = strings.Compare(at, n.Value.String)
	case bool:
		if n.Value.Class != entity.BoolClass {
			return false
		}
		order = cmp.Compare(map[bool]int{true: 1}[at], map[bool]int{true: 1}[n.Value.Bool])
	default:
		return false
	}
	switch n.Op {
	case ql.Less:
		return order < 0
	case ql.LessEqual:
		return order <= 0
	case ql.Greater:
		return order > 0
	case ql.GreaterEqual:
		return order >= 0
	}
	return order == 0
}

func naiveGlob(pattern, s []rune) bool {
	if len(pattern) == 0 {
		return len(s) == 0
	}
	if pattern[0] == '*' {
		return naiveGlob(pattern[1:], s) || len(s) > 0 && naiveGlob(pattern, s[1:])
	}
	return len(s) > 0 && (pattern[0] == '?' || pattern[0] == s[0]) && naiveGlob(pattern[1:], s[1:])
}

// naiveWords splits a string into words of letters, digits and underscores, which is sufficient for
// the test data.
func naiveWords(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '_' })
}

// naiveRun matches sequences of Thai, Lao or Han letters. These are the only scripts without word
// spacing that the tests use.
var naiveRun = regexp.MustCompile("[\u0e00-\u0eff]+|[\u4e00-\u9fff]+")

// naiveGraphemes splits a string into letters, keeping combining marks with their base letter.
func naiveGraphemes(run string) (graphemes []string) {
	for _, r := range run {
		if n := len(graphemes); unicode.IsMark(r) && n > 0 {
			graphemes[n-1] += string(r)
		} else {
			graphemes = append(graphemes, string(r))
		}
	}
	return graphemes
}

func naiveContains(text, literal string) bool {
	spaced := func(s string) []string { return naiveWords(naiveRun.ReplaceAllString(s, " ")) }
	var runs [][]string
	for _, run := range naiveRun.FindAllString(text, -1) {
		runs = append(runs, naiveGraphemes(run))
	}
	if strings.Contains(literal, "*") {
		return slices.ContainsFunc(spaced(text), func(w string) bool { return naiveGlob([]rune(literal), []rune(w)) }) ||
			slices.ContainsFunc(runs, func(run []string) bool {
				for i := range run {
					if naiveGlob([]rune(literal+"*"), []rune(strings.Join(run[i:], ""))) {
						return true
					}
				}
				return false
			})
	}
	if slices.ContainsFunc(spaced(literal), func(w string) bool { return slices.Contains(spaced(text), w) }) {
		return true
	}
	for _, want := range naiveRun.FindAllString(literal, -1) {
		want := naiveGraphemes(want)
		for _, run := range runs {
			for i := 0; i+len(want) <= len(run); i++ {
				if slices.Equal(run[i:i+len(want)], want) {
					return true
				}
			}
		}
	}
	return false
}

func naiveDistance(n *ql.Within, p geoPoint) int64 {
	const rad = math.Pi / 180
	a := math.Pow(math.Sin((p.lat-n.Lat)*rad/2), 2) + math.Cos(p.lat*rad)*math.Cos(n.Lat*rad)*math.Pow(math.Sin((p.lng-n.Lng)*rad/2), 2)
	return int64(math.Round(2 * math.Asin(math.Sqrt(min(a, 1))) * 6371008.8 * 1000))
}

// candidate is a matching entity together with its sort values.
type candidate struct {
	doc       *doc
	eseq      entity.Seq
	published int64 // publication time, if the source is an activity list
	keys      []sortable
}

// sortable is an entity's value for one sort key.
type sortable struct {
	group int // value class, in sort order: number, string, boolean, missing
	num   *big.Rat
	text  string
	cut   bool
	tie   entity.Seq // sequence number that breaks ties when sorting by the "created" or "modified" property
}

func (a sortable) compare(b sortable, desc bool) int {
	if c := cmp.Compare(a.group, b.group); c != 0 || a.group == 3 {
		return c
	}
	c := 0
	switch a.group {
	case 0, 2:
		c = cmp.Or(a.num.Cmp(b.num), cmp.Compare(a.tie, b.tie))
	case 1:
		c = cmp.Or(strings.Compare(a.text, b.text), cmp.Compare(map[bool]int{true: 1}[a.cut], map[bool]int{true: 1}[b.cut]))
	}
	if desc {
		return -c
	}
	return c
}

func naiveValue(at any) (sortable, bool) {
	switch at := at.(type) {
	case json.Number:
		return sortable{num: exact(at)}, true
	case string:
		capacity := 128
		for i := range len(at) {
			size := 1
			if at[i] == 0 {
				size = 2
			}
			if capacity -= size; capacity < 0 {
				return sortable{group: 1, text: at[:i], cut: true}, true
			}
		}
		return sortable{group: 1, text: at}, true
	case bool:
		return sortable{group: 2, num: big.NewRat(map[bool]int64{true: 1}[at], 1)}, true
	}
	return sortable{}, false
}

// naiveKey returns an entity's sort value for a property.
func naiveKey(list []atom, d *doc, property string, desc bool, near *ql.Within) sortable {
	best := sortable{group: 3}
	for _, a := range list {
		if a.path != property {
			continue
		}
		v, ok := naiveValue(a.at)
		if near != nil {
			var p geoPoint
			if p, ok = a.at.(geoPoint); ok {
				v = sortable{num: new(big.Rat).SetInt64(naiveDistance(near, p))}
			}
		}
		if ok && (best.group > v.group || best.group == v.group && v.compare(best, desc) < 0) {
			best = v
		}
	}
	switch {
	case best.group == 3:
	case property == "created":
		best.tie = d.Seq
	case property == "modified":
		best.tie = d.Rev
	}
	return best
}

// naive returns all entities that match a request, in result order.
func (w *fixture) naive(req *Request, plan func(*testCollection) *entity.IndexPlan) []candidate {
	q := req.Query
	var list []candidate
	if req.List != nil {
		for seq, published := range w.lists[*req.List] {
			if d := w.kinds[req.From.ID].docs[seq]; d != nil {
				list = append(list, candidate{doc: d, published: published})
			}
		}
	} else if req.Edges == nil {
		for _, d := range w.kinds[req.From.ID].docs {
			list = append(list, candidate{doc: d})
		}
	} else {
		list = w.naiveTargets(req.Edges)
	}
	near := q.Circles()
	var found []candidate
	for _, c := range list {
		p := plan(c.doc.collection)
		values := atoms(c.doc, p)
		if !w.naiveCanRead(req.For, c.doc) {
			continue
		}
		if p.None && (q.Where != nil || len(q.Order) > 0) || !w.naiveEval(q.Where, req.For, c.doc, values, false) {
			continue
		}
		for _, k := range q.Order {
			i := slices.IndexFunc(near, func(n *ql.Within) bool { return n.Property == k.Property })
			if i < 0 {
				c.keys = append(c.keys, naiveKey(values, c.doc, k.Property, k.Desc, nil))
			} else {
				c.keys = append(c.keys, naiveKey(values, c.doc, k.Property, k.Desc, near[i]))
			}
		}
		if len(q.Order) == 0 {
			for _, n := range near {
				c.keys = append(c.keys, naiveKey(values, c.doc, n.Property, false, n))
			}
		}
		found = append(found, c)
	}
	slices.SortFunc(found, naiveOrder(req))
	return found
}

func planOf(k *testCollection) *entity.IndexPlan { return &k.settings.Plan }

// naiveOrder returns the comparison function for the result order of a request.
func naiveOrder(req *Request) func(a, b candidate) int {
	q := req.Query
	oldest := len(q.Order) == 0 && (req.OldestFirst || len(q.Circles()) > 0)
	return func(a, b candidate) int {
		for i := range a.keys {
			if c := a.keys[i].compare(b.keys[i], i < len(q.Order) && q.Order[i].Desc); c != 0 {
				return c
			}
			if req.Edges == nil && i < len(q.Order) && slices.Contains([]string{"created", "modified", "uuid"}, q.Order[i].Property) {
				break
			}
		}
		c := cmp.Compare(b.added(), a.added())
		// All activities have the same type, so sorting by type has no effect.
		typed := !slices.ContainsFunc(q.Order, func(k ql.SortKey) bool { return k.Property != "type" })
		if req.List != nil && typed && (len(q.Order) > 0 || len(q.Circles()) == 0) {
			c = cmp.Or(cmp.Compare(b.published, a.published), c)
		}
		if oldest {
			return -c
		}
		return c
	}
}

func (c *candidate) added() entity.Seq {
	if c.eseq != 0 {
		return c.eseq
	}
	return c.doc.Seq
}

func (w *fixture) naiveTargets(e *Edges) (list []candidate) {
	newest := map[entity.End]entity.Seq{}
	for _, l := range w.links {
		near, far := l.near, l.far
		if e.Direction == 'c' {
			near, far = far, near
		}
		if near == e.Near && slices.Contains(e.Verbs, l.verb) && (e.Only == 0 || e.Only == far.Collection) {
			newest[far] = max(newest[far], l.eseq)
		}
	}
	for far, eseq := range newest {
		if d := w.kinds[far.Collection].docs[far.Seq]; d != nil {
			list = append(list, candidate{doc: d, eseq: eseq})
		}
	}
	return list
}
