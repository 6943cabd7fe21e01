package extensions_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/goldentest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

// conditionWorld is an application whose collections "items", "plains" and "devices" have the same
// entities. Only plains has no indexes, and only in devices is "room" not a reference.
type conditionWorld struct {
	*resttest.ModeledApp
	*rand.Rand
	user     resttest.Member
	receiver *resttest.Receiver
	entities []apitest.Object
	rooms    map[any]apitest.Object // by UUID
	writes   int
}

func newConditionWorld(t *testing.T, seed uint64) *conditionWorld {
	const settings = `"stamp":null,"uniqueName":true,"references":{"room":{"collection":"rooms"}},"rules":{"read":"true","update":"true"}`
	w := &conditionWorld{Rand: rand.New(rand.NewPCG(seed, 1)), receiver: resttest.NewReceiver(t), rooms: map[any]apitest.Object{}}
	t.Parallel()
	s := apitest.StartWith(t, apitest.Options{Config: func(cfg *server.Config) {
		w.receiver.Configure(cfg)
		cfg.CheckPush = nil // Deliver the notifications.
	}})
	w.ModeledApp = resttest.NewModeledApp(&apitest.Rest{T: t, Server: s}, "conditions",
		`{"version":1,"access":"owner","collections":{"rooms":{},"items":{`+settings+`},"plains":{"fields":"none",`+settings+`}}}`)
	w.user = w.SignUp("ana")
	w.OK("POST", "/notifiers", `{"name":"web","provider":"noop"}`)
	rooms := []any{nil}
	for i := range 4 {
		room := w.OK("POST", "/rooms", "{"+w.properties(i)+"}").Entity()
		w.rooms[room["uuid"]], rooms = room, append(rooms, room["uuid"])
	}
	for i := range 16 {
		room, _ := json.Marshal(oneOf(w, rooms...))
		body := fmt.Sprintf(`{%s,"room":%s,"web.notifier.id":"token%d"}`, w.properties(i), room, i)
		w.entities = append(w.entities, w.OK("POST", "/items", body).Entity())
		w.OK("POST", "/plains", body)
		w.OK("POST", "/devices", body)
	}
	return w
}

func oneOf[T any](w *conditionWorld, list ...T) T { return list[w.IntN(len(list))] }

func (w *conditionWorld) scalar() string {
	return oneOf(w, `1`, `2`, `2.5`, `"1"`, `"ab"`, `"aB"`, `"ab "`, `"Äb"`, `"b"`, `true`, `false`)
}

func (w *conditionWorld) properties(i int) string {
	value := func() string {
		return oneOf(w, w.scalar(), w.scalar(), w.scalar(), "["+w.scalar()+","+w.scalar()+"]", oneOf(w, `null`, `[]`, `{}`, `[[1]]`, `{"y":1}`))
	}
	nested := oneOf(w, `"o":{"x":%s}`, `"o":[{"X":%s},{"x":2}]`, `"o.x":%s`, `"other":%s`)
	members := func() string {
		return fmt.Sprintf(`%q:%s,"two words":%s,`+nested, oneOf(w, "a", "A"), value(), value(), value())
	}
	object := func() string { return "{" + members() + "}" }
	lines := oneOf(w, object(), "["+object()+","+object()+"]", "["+object()+",1,"+object()+","+object()+"]", "[["+object()+"]]", value())
	return fmt.Sprintf(`"name":"e%02d","lines":%s,%s`, i, lines, members())
}

// valuesAt returns the scalars at a lowercase path of a JSON value, and optionally those below it.
func valuesAt(value any, at, path string, below bool) (found []any) {
	switch v := value.(type) {
	case nil:
	case map[string]any:
		for name, member := range v {
			found = append(found, valuesAt(member, strings.TrimPrefix(at+"."+strings.ToLower(name), "."), path, below)...)
		}
	case []any:
		for _, element := range v {
			if _, nested := element.([]any); !nested {
				found = append(found, valuesAt(element, at, path, below)...)
			} else if below { // A nested array counts only for "is null".
				found = append(found, valuesAt(true, at, path, below)...)
			}
		}
	default:
		if at == path || below && strings.HasPrefix(at, path+".") {
			return []any{v}
		}
	}
	return found
}

// objectsAt returns the objects in a member of an object.
func objectsAt(object apitest.Object, name string) (found []apitest.Object) {
	list, isArray := object[name].([]any)
	if !isArray {
		list = []any{object[name]}
	}
	for _, element := range list {
		if element, ok := element.(map[string]any); ok {
			found = append(found, element)
		}
	}
	return found
}

// naiveCondition is a condition with a simple evaluator, which returns 1 for true and -1 for false.
// A test without its target has the given value, which is 0 (unknown) in a rule.
type naiveCondition struct {
	text string
	eval func(e apitest.Object, withoutTarget int) int
}

func (c naiveCondition) negated(text string) naiveCondition {
	return naiveCondition{text, func(e apitest.Object, withoutTarget int) int { return -c.eval(e, withoutTarget) }}
}

// naiveCompare compares a value with JSON text. The numbers have one digit before the point, so
// they also sort as text.
func naiveCompare(value any, operator, operand string) bool {
	var wanted any
	decoder := json.NewDecoder(strings.NewReader(operand))
	decoder.UseNumber()
	_ = decoder.Decode(&wanted)
	order := strings.Compare(strings.ToLower(fmt.Sprint(value)), strings.ToLower(fmt.Sprint(wanted)))
	results := map[string]bool{"=": order == 0, "==": value == wanted, "<": order < 0, "<=": order <= 0, ">": order > 0, ">=": order >= 0}
	return fmt.Sprintf("%T", value) == fmt.Sprintf("%T", wanted) && results[operator]
}

// comparison returns a random comparison of the entity itself, or of its room if the prefix is set.
func (w *conditionWorld) comparison(prefix string) naiveCondition {
	path, operator, first, second := oneOf(w, "a", "a", "o.x", "two words"), oneOf(w, "=", "=", "==", "<", "<=", ">", ">="), w.scalar(), w.scalar()
	test, negative := operator+" "+first, ""
	matches := func(v any) bool { return naiveCompare(v, operator, first) }
	switch w.IntN(16) {
	case 0, 1:
		operator, test, negative = "=", "= "+first, "!= "+first
	case 2, 3, 4:
		test = "in (" + first + ", " + second + ")"
		negative, matches = "not "+test, func(v any) bool { return naiveCompare(v, "=", first) || naiveCompare(v, "=", second) }
	case 5, 6, 7:
		test, negative, matches = "is not null", "is null", func(any) bool { return true }
	case 8:
		test, matches = `= "*B"`, func(v any) bool { return strings.HasSuffix(strings.ToLower(fmt.Sprint(v)), "b") }
	}
	spell := func(test string) string {
		if strings.Contains(path, " ") {
			return `"` + prefix + path + `" ` + strings.ReplaceAll(test, `"`, "'")
		}
		return prefix + path + " " + strings.ReplaceAll(test, `"`, "'")
	}
	c := naiveCondition{spell(test), func(e apitest.Object, _ int) int {
		if slices.ContainsFunc(valuesAt(e, "", path, negative == "is null"), matches) {
			return 1
		}
		return -1
	}}
	if prefix != "" {
		c = w.ofRoom(c.text, c)
	}
	if negative != "" && w.IntN(3) > 0 {
		return c.negated(spell(negative))
	}
	return c
}

func (w *conditionWorld) ofRoom(text string, inner naiveCondition) naiveCondition {
	return naiveCondition{text, func(e apitest.Object, withoutTarget int) int {
		if e["room"] == nil {
			return withoutTarget
		}
		return inner.eval(w.rooms[e["room"]], withoutTarget)
	}}
}

// anyOf returns the condition "name any (inner)".
func anyOf(name string, inner naiveCondition) naiveCondition {
	return naiveCondition{name + " any (" + inner.text + ")", func(e apitest.Object, withoutTarget int) int {
		result := -1
		list, _ := e[name].([]any)
		for _, element := range list {
			if _, isArray := element.([]any); isArray { // A rule cannot rule out the skipped objects.
				result = withoutTarget
			}
		}
		for _, object := range objectsAt(e, name) {
			result = max(result, inner.eval(object, withoutTarget))
		}
		return result
	}}
}

// element returns a random "any" with at most four comparisons.
func (w *conditionWorld) element() naiveCondition {
	x := naiveCondition{"x = 2", func(e apitest.Object, _ int) int {
		if slices.ContainsFunc(valuesAt(e, "", "x", false), func(v any) bool { return naiveCompare(v, "=", "2") }) {
			return 1
		}
		return -1
	}}
	nested := anyOf("o", oneOf(w, x, x.negated("x != 2")))
	second := oneOf(w, w.comparison(""), w.comparison(""), nested, nested.negated("not "+nested.text))
	return anyOf("lines", oneOf(w, w.comparison(""), w.join(w.comparison(""), second), w.join(w.comparison(""), second)))
}

func (w *conditionWorld) condition(depth int) naiveCondition {
	if depth == 0 || w.IntN(5) == 0 {
		inner := oneOf(w, w.comparison(""), w.comparison(""), w.element())
		in := w.ofRoom("room in (select uuid from rooms where "+inner.text+")", inner)
		if w.IntN(5) == 0 {
			element := w.element()
			return oneOf(w, w.comparison("room."), w.comparison("room."), w.ofRoom("room."+element.text, element), in, in.negated("room not"+in.text[len("room"):]))
		}
		return inner
	}
	return w.join(w.condition(depth-1), w.condition(depth-1))
}

// join returns a random conjunction or disjunction, which may be negated.
func (w *conditionWorld) join(x, y naiveCondition) naiveCondition {
	operator := oneOf(w, " and ", " or ")
	c := naiveCondition{"(" + x.text + operator + y.text + ")", func(e apitest.Object, withoutTarget int) int {
		if operator == " and " {
			return min(x.eval(e, withoutTarget), y.eval(e, withoutTarget))
		}
		return max(x.eval(e, withoutTarget), y.eval(e, withoutTarget))
	}}
	return oneOf(w, c, c, c.negated("not "+c.text))
}

// conditionPlace is a place that accepts conditions.
type conditionPlace struct {
	name string
	// run returns the response that accepts or rejects the condition, and a text that has the names of
	// the selected entities.
	run func(w *conditionWorld, collection, text string, want []string) (apitest.Response, string)
}

var conditionPlaces = []conditionPlace{
	{"List", func(w *conditionWorld, collection, text string, _ []string) (apitest.Response, string) {
		return withBody(w.Request("GET", byQuery(collection, text), ""))
	}},
	{"Aggregate", func(w *conditionWorld, collection, text string, _ []string) (apitest.Response, string) {
		if where, key, sorts := strings.Cut(text, " order by "); sorts {
			return withBody(w.Request("GET", byQuery(collection, "select "+key+", count(*) where "+where+" group by "+key), ""))
		}
		return withBody(w.Request("GET", byQuery(collection, "select name, count(*) where "+text+" group by name"), ""))
	}},
	{"Live query", func(w *conditionWorld, collection, text string, _ []string) (apitest.Response, string) {
		path := "/" + collection + "/_changes?strict=true&wait=0&ql=" + url.QueryEscape("select name where "+text) + "&since="
		start := w.Request("GET", path+"now", "")
		w.touch(w.Rest, collection, "select *")
		return start, w.Request("GET", path+url.QueryEscape(fmt.Sprint(start.Fields["position"])), "").Body
	}},
	{"Write by query", func(w *conditionWorld, collection, text string, _ []string) (apitest.Response, string) {
		return withBody(w.touch(w.Rest, collection, text))
	}},
	{"Export", func(w *conditionWorld, collection, text string, _ []string) (apitest.Response, string) {
		return withBody(w.Request("GET", "/export?format=json&collection="+collection+"&ql="+url.QueryEscape(text), ""))
	}},
	{"Push target", (*conditionWorld).push},
	{"Webhook", (*conditionWorld).webhook},
	{"Batch `if`", (*conditionWorld).batch},
	{"Rule", (*conditionWorld).rule},
}

func withBody(a apitest.Response) (apitest.Response, string) { return a, a.Body }

func byQuery(collection, text string) string {
	return "/" + collection + "?strict=true&limit=100&ql=" + url.QueryEscape(text)
}

var entityName = regexp.MustCompile(`"name":"(e\d\d)"`)

func selectedNames(text string) (names []string) {
	for _, match := range entityName.FindAllStringSubmatch(text, -1) {
		names = append(names, match[1])
	}
	return slices.Sorted(slices.Values(names))
}

// touch updates the entities that match a query.
func (w *conditionWorld) touch(client *apitest.Rest, collection, text string) apitest.Response {
	w.writes++
	return client.Request("PUT", byQuery(collection, text), fmt.Sprintf(`{"tick":%d}`, w.writes))
}

func (w *conditionWorld) push(_, text string, _ []string) (a apitest.Response, selected string) {
	a = w.Request("POST", "/devices;ql="+url.PathEscape(text)+"/notifications?strict=true", `{"payloads":{"web":"x"},"debug":true}`)
	if a.Status != 200 {
		return a, ""
	}
	path := fmt.Sprint("/notifications/", a.Entity()["uuid"])
	waittest.Until(w, "the notification is sent", func() bool { return w.OK("GET", path, "").Entity()["finished"] != nil })
	for _, receipt := range w.OK("GET", path+"/receipts?limit=100", "").Entities() {
		selected += w.OK("GET", fmt.Sprint("/devices/", receipt["deviceId"]), "").Body
	}
	return a, selected
}

func (w *conditionWorld) webhook(collection, text string, _ []string) (a apitest.Response, selected string) {
	r, resets := w.receiver, 0
	r.WithLock(func() {
		a, _ = w.Do("POST", w.ManagementPath+"/webhooks", w.Admin, fmt.Sprintf(`{"url":%q,"collection":%q,"ql":%q,"since":"all"}`, r.URL, collection, text))
		if a.Status == 200 {
			r.Secrets, resets = []string{resttest.Field(a, "data", "secret")}, r.Resets
		}
	})
	if a.Status != 200 {
		return a, ""
	}
	waittest.Until(w, "the webhook has sent its result", func() (done bool) {
		r.WithLock(func() { done = r.Resets > resets })
		return done
	})
	w.Manage("DELETE", "/webhooks/"+resttest.Field(a, "data", "uuid"), "", 200)
	r.WithLock(func() {
		for _, name := range r.Rows {
			selected += fmt.Sprintf(`"name":%q`, name)
		}
	})
	return a, selected
}

// batch requires the condition of the wanted entities, and its negation of all others.
func (w *conditionWorld) batch(collection, text string, want []string) (a apitest.Response, selected string) {
	var operations []string
	for _, e := range w.entities {
		condition := "not (" + text + ")"
		if slices.Contains(want, e["name"].(string)) {
			condition, selected = text, selected+fmt.Sprintf(`"name":%q`, e["name"])
		}
		operations = append(operations, fmt.Sprintf(`{"method":"GET","path":"/%s/%s","if":%q}`, collection, e["name"], condition))
	}
	a = w.Request("POST", "/_batch", `{"operations":[`+strings.Join(operations, ",")+`]}`)
	if a.Status != 200 {
		return a, `"name":"e99"`
	}
	return a, selected
}

// rule uses the condition as a read rule, which the query engine evaluates, or as an update rule,
// which the state machine evaluates.
func (w *conditionWorld) rule(collection, text string, _ []string) (apitest.Response, string) {
	if a := w.saveRules(collection, text, "false"); a.Status != 200 {
		return a, ""
	}
	listed := w.user.OK("GET", byQuery(collection, "select *"), "")
	if a := w.saveRules(collection, "true", text); a.Status != 200 {
		w.Fatalf("update rule %s of %s: %s", text, collection, a.Body)
	}
	if updated := w.touch(w.user.Rest, collection, "select *"); !slices.Equal(selectedNames(updated.Body), selectedNames(listed.Body)) {
		w.Errorf("rule %s of %s: read %v, but updated %s", text, collection, selectedNames(listed.Body), updated.Body)
	}
	w.saveRules(collection, "true", "true")
	return withBody(listed)
}

// saveRules sets the read and the update rule. A new rule can test o.x only if a schema declares
// o. Some entities violate that schema, so saveRules removes it again, which leaves the rule
// stored.
func (w *conditionWorld) saveRules(collection, read, update string) apitest.Response {
	path, rules := "/"+collection+"/_settings", fmt.Sprintf(`{"rules":{"read":%q,"update":%q}}`, read, update)
	a := w.Request("PUT", path, rules)
	if a.Status != 400 || !strings.Contains(a.Body, "o is not a reference") {
		return a
	}
	for _, name := range []string{"rooms", collection} {
		w.OK("PUT", "/"+name+"/_settings", `{"schema":{"properties":{"o":{"type":"object"}}}}`)
	}
	defer storeSettings(w.Rest, "rooms", `{"schema":null}`)
	defer storeSettings(w.Rest, collection, `{"schema":null}`)
	return w.Request("PUT", path, rules)
}

// conditionFeatures lists the syntax that a place may reject. A random condition has a feature if
// it contains the marker.
var conditionFeatures = []struct{ name, marker, sample, reason string }{
	{"Patterns, `contains`, `search` and `within`", "*", "a = 'x*' or a contains 'x'", "All replicas must agree on a bounded cost"},
	{"Subqueries and paths through references", "room", "room in (select uuid from rooms where a = 1)", "A batch has no prepared lookup, and an inner change would resend a webhook's collection"},
	{"`near`", "", "a near 'AQI'", "It only sorts a page. A live query can use it with a limit"},
	{"`search`, `near` and `within` in a subquery", "", "room in (select uuid from rooms where search('x', a))", "They define an order"},
	{"Subqueries, `search`, `near` and `within` inside `any`", "", "lines any (search('x', a))", "They apply to a whole entity"},
	{"Variables", "", "a = ${user}", "A client can send the values"},
	{"`= ''`", "", "a = ''", "It is never true, so its negation would always grant access; use `is null`"},
	{"`type`", "", "type = 'item'", "It is the same for all entities of a collection"},
	{"`order by` or `group by` through a reference", "", "a = 1 order by room.a", "Each write to a target would repeat the sort, and a condition has no order"},
}

// rejections returns the markers of the features that each place rejects, and compares the table in
// the reference page with them.
func (w *conditionWorld) rejections() map[string][]string {
	const page, start, end = "../../../../docs/reference/query-language.md", "<!-- generated by TestConditionsMeanTheSameEverywhere -->\n", "\n\n"
	markers, table := map[string][]string{}, "| Syntax | Returns 400 in | Reason |\n| --- | --- | --- |"
	for _, f := range conditionFeatures {
		var names []string
		for _, place := range conditionPlaces {
			if a, _ := place.run(w, "items", f.sample, nil); a.Status == 400 {
				names, markers[place.name] = append(names, place.name), append(markers[place.name], f.marker)
			}
		}
		table += "\n| " + f.name + " | " + strings.Join(names, ", ") + " | " + f.reason + " |"
	}
	text, err := os.ReadFile(page)
	if err != nil {
		w.Fatal(err)
	}
	before, rest, _ := strings.Cut(string(text), start)
	_, after, _ := strings.Cut(rest, end)
	goldentest.CompareFile(w, page, before+start+table+end+after)
	return markers
}

func TestConditionsMeanTheSameEverywhere(t *testing.T) {
	seeds, count := testscale.Pick(1, 10), 100
	if testing.Short() {
		count = 10
	}
	t.Parallel()
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			w := newConditionWorld(t, uint64(seed))
			rejections := w.rejections()
			for i := 0; i < count && !t.Failed(); i++ {
				c := w.condition(2)
				for _, place := range conditionPlaces {
					rejected := slices.ContainsFunc(rejections[place.name], func(marker string) bool { return marker != "" && strings.Contains(c.text, marker) })
					w.checkPlace(place, c, rejected)
				}
			}
		})
	}
}

func (w *conditionWorld) checkPlace(place conditionPlace, c naiveCondition, rejected bool) {
	collections, withoutTarget := []string{"items", "plains"}, -1
	switch {
	case place.name == "Rule":
		withoutTarget = 0
	case place.name == "Push target" && (strings.Contains(c.text, "room.") || strings.Contains(c.text, "room any")):
		return // Devices cannot have references.
	case place.name == "Push target":
		collections = []string{"devices"}
	}
	var want []string
	for _, e := range w.entities {
		if c.eval(e, withoutTarget) == 1 {
			want = append(want, e["name"].(string))
		}
	}
	for _, collection := range collections {
		a, selected := place.run(w, collection, c.text, want)
		if got := selectedNames(selected); (a.Status == 400) != rejected || a.Status >= 500 || !rejected && !slices.Equal(got, want) {
			w.Errorf("%s on %s with %s: got %v, want %v; status %d: %.300s", place.name, collection, c.text, got, want, a.Status, a.Body)
		}
	}
}

func TestMisleadingConditionsAreRejectedEverywhere(t *testing.T) {
	w := newConditionWorld(t, 0)
	for _, text := range []string{
		"not created > '2021-01-01'", "a = 1 AN b = 2", "not metadata.size > 0", "created.year != 2020", "not a.0 = 1",
		"room any (a = 1)", "not room any (true)", "not metadata any (size > 0)", "lines any (not a.0 = 1)",
		"room not in (select uuid from rooms where created > '2021')",
	} {
		for _, place := range conditionPlaces {
			w.checkPlace(place, naiveCondition{text, func(apitest.Object, int) int { return -1 }}, true)
		}
	}
}

func TestUnknownTestsDenyAccess(t *testing.T) {
	a := resttest.NewModeledApp(apitest.NewRest(t), "unknown", `{"version":1,"access":"owner","roles":{"guest":["get:/posts","post:/users"]},"collections":{
		"users":{"choices":["name"]},"bans":{"unique":[["blocked","member"]]},"posts":{"stamp":{"owner":"${user}"},"rules":{"create":"true"}}}}`)
	ana, bo, cy := a.SignUp("ana"), a.SignUp("bo"), a.SignUp("cy")
	for name, author := range map[string]resttest.Member{"ana": ana, "bo": bo, "cy": cy} {
		author.OK("POST", "/posts", `{"name":"`+name+`"}`)
	}
	a.OK("POST", "/posts", `{"name":"none"}`)
	a.OK("DELETE", "/users/cy", "")
	for rule, want := range map[string][2]string{
		"owner != ${user}":                                               {"bo cy none", ""},
		"not (${user} = owner and name = 'ana')":                         {"bo cy none", "bo cy none"},
		"${groups} != '$anonymous'":                                      {"ana bo cy none", ""},
		"owner.name != 'ana'":                                            {"bo", "bo"},
		"owner.uuid = ${user} or owner.name = 'bo'":                      {"ana bo", "bo"},
		"not owner in (select blocked from bans where member = ${user})": {"ana bo", ""},
	} {
		a.OK("PUT", "/posts/_settings", fmt.Sprintf(`{"rules":{"read":%q}}`, rule))
		for i, client := range []*apitest.Rest{ana.Rest, a.As("")} {
			if got := apitest.Names(client.Query("/posts", "order by name")); got != want[i] {
				t.Errorf("%s for caller %d: got %q, want %q", rule, i, got, want[i])
			}
		}
	}
}

func TestNegationsCannotBeEvaded(t *testing.T) {
	a := resttest.NewModeledApp(apitest.NewRest(t), "negations", `{"version":1,"access":"owner","collections":{
		"bans":{"schema":{"properties":{"until":{"type":["integer","boolean"]}}}},
		"tags":{"schema":{"properties":{"until":{"type":["integer","boolean"]}}}},
		"posts":{"references":{"one":{"collection":"tags"},"many":{"collection":"tags","list":true}}}}}`)
	ana := a.SignUp("ana")
	var tags []string
	for i, until := range []string{"1000", "4102444800000", "true"} {
		by := entity.NewID()
		a.OK("POST", "/bans", fmt.Sprintf(`{"who":"%s","until":%s,"n":%d}`, by, until, i))
		tags = append(tags, resttest.UUIDOf(a.Rest, "POST", "/tags", `{"by":"%s","until":%s}`, by, until))
		a.OK("POST", "/posts", fmt.Sprintf(`{"name":"p%d","until":%s,"one":%q,"many":["%s"]}`, i, until, tags[i], strings.Join(tags, `","`)))
	}
	a.OK("POST", "/posts", `{"name":"p3"}`)
	const notBanned = ".by not in (select who from bans where n = 1)"
	for text, want := range map[string]string{"many" + notBanned: "p0 p3", "one" + notBanned: "p0 p2 p3", "one.x = 1 or one" + notBanned: "p0 p2 p3"} {
		if got := apitest.Names(a.Query("/posts", text+" order by name")); got != want {
			t.Errorf("query %s: got %q, want %q", text, got, want)
		}
	}
	for rule, want := range map[string]string{
		"many" + notBanned:       "p0",
		"not until > ${now}":     "p0 p3",
		"not one.until > ${now}": "p0",
		"one.by not in (select who from bans where until > ${now})":     "p0",
		"one.by not in (select who from bans where not until < ${now})": "p0",
	} {
		a.OK("PUT", "/posts/_settings", fmt.Sprintf(`{"rules":{"read":%q}}`, rule))
		listed := apitest.Names(ana.Query("/posts", "order by name"))
		a.OK("PUT", "/posts/_settings", fmt.Sprintf(`{"rules":{"read":"true","update":%q}}`, rule))
		updated := apitest.Names(ana.OK("PUT", "/posts?ql=order+by+name", `{"n":1}`))
		if listed != want || updated != want {
			t.Errorf("rule %s: listed %q and updated %q, want %q", rule, listed, updated, want)
		}
	}
}

func TestSubqueryProtectsAllOfItsPaths(t *testing.T) {
	admin, ana := newSignedIn(t)
	admin.OK("POST", "/votes", `{"n":1}`)
	admin.OK("PUT", "/posts/_settings", `{"rules":{"read":"uuid in (select postId from votes where isUp = true)"}}`)
	wantRuleRejects(ana, "POST", "/votes", `{"postid":"x"}`, "postId")
	wantRuleRejects(ana, "POST", "/votes", `{"isUp":[true,false]}`, "must not be an array")
	ana.OK("POST", "/votes", `{"postId":["x"],"isUp":true}`)
}

func TestProbesOfOneEntityAreBounded(t *testing.T) {
	admin, ana := newSignedIn(t)
	rooms := make([]string, 4000)
	for i := range rooms {
		rooms[i] = entity.NewID().String()
	}
	body := `{"name":"x","rooms":["` + strings.Join(rooms, `","`) + `"]}`
	admin.OK("POST", "/passes", `{"n":0}`)
	admin.OK("PUT", "/posts/_settings", `{"rules":{"read":"rooms in (select rooms from passes where n > 0)"}}`)
	admin.OK("POST", "/passes", body)
	admin.OK("POST", "/posts", body)
	ana.Fails("GET", "/posts/x", "", 404, "entity_not_found")
	for part := range slices.Chunk(rooms, 100) {
		pass := `{"rooms":["` + strings.Join(part, `","`) + `"]}`
		admin.OK("POST", "/passes", "["+strings.Repeat(pass+",", 9)+pass+"]")
	}
	ana.Fails("GET", "/posts/x", "", 404, "entity_not_found")
}

func TestMistakenRulesGetARemedy(t *testing.T) {
	admin, _ := newSignedIn(t)
	for rule, want := range map[string]string{
		"title != ''":         "is not null",
		"${user} != null":     "$registered",
		"${user} in editors":  "editors = ${user}",
		"owner == ${user}":    "owner = ${user}",
		"owner = auth.uid()":  "owner = ${user}",
		"a > ${now} - 1000":   "${now - 1000}",
		"a in ['x']":          "a in (1, 2)",
		"org.private != true": "org is not a reference",
	} {
		if a := admin.Request("PUT", "/posts/_settings", fmt.Sprintf(`{"rules":{"read":%q}}`, rule)); !strings.Contains(a.Body, want) {
			t.Errorf("%s: got %s, want %q", rule, a.Body, want)
		}
	}
}

func TestOrderAndGroupsFollowAReference(t *testing.T) {
	a := resttest.NewModeledApp(apitest.NewRest(t), "joins", `{"version":1,"access":"owner","collections":{
		"artists":{"hidden":["fee"],"rules":{"read":"listed = true"}},
		"albums":{"stamp":{"owner":"${user}"},"references":{"artist":{"collection":"artists"}},"rules":{"read":"true"}}}}`)
	ana := a.SignUp("ana")
	for i, artist := range []string{`"Nora","listed":true`, `"Al","listed":false`, `"Ed","listed":true`} {
		id := resttest.UUIDOf(a.Rest, "POST", "/artists", `{"name":%s,"fee":%d}`, artist, i)
		a.OK("POST", "/albums", fmt.Sprintf(`[{"name":"a%d","artist":%q},{"name":"b%[1]d","artist":%[2]q}]`, i, id))
	}
	a.OK("POST", "/albums", `{"name":"a"}`)
	for client, want := range map[*apitest.Rest]string{a.Rest: "a1 b1 a2 b2 a0 b0 a", ana.Rest: "a2 b2 a0 b0 a a1 b1"} {
		var pages []string
		for cursor := ""; cursor != "" || pages == nil; {
			page := client.OK("GET", "/albums?limit=3&ql=order+by+artist.name,name&cursor="+cursor, "")
			pages, cursor = append(pages, apitest.Names(page)), page.Cursor()
		}
		if got := strings.Join(pages, " "); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	for text, want := range map[string]string{
		"select artist.name as who, count(*) group by who order by who": `[{"who":"Ed","count":2},{"who":"Nora","count":2},{"who":null,"count":3}]`,
		"select min(artist.name) as first":                              `[{"first":"Ed"}]`,
	} {
		if got := ana.Query("/albums", text).Body; !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
	ana.Fails("GET", "/albums?ql=order+by+artist.fee", "", 401, "unauthorized")
	ana.Fails("GET", "/albums?ql=order+by+owner.email", "", 401, "unauthorized")
}

func TestLiveQueriesSelectProperties(t *testing.T) {
	r := apitest.NewRest(t)
	r.OK("POST", "/items", `{"name":"old","a":1,"b":2}`)
	r.Fails("GET", "/_changes?wait=0&on=items:select+{uuid:a}", "", 400, "illegal_argument")
	path := "/_changes?wait=0&on=items:select+a&on=items:select+{c:b}&since="
	first := r.Request("GET", path, "")
	r.OK("POST", "/items", `{"name":"new","a":1,"b":2}`)
	for _, a := range []apitest.Response{first, r.Request("GET", path+url.QueryEscape(fmt.Sprint(first.Fields["position"])), "")} {
		if strings.Count(a.Body, `"a":1`) != 1 || strings.Count(a.Body, `"c":2`) != 1 || strings.Contains(a.Body, `"name"`) {
			t.Errorf("got %s, want each selection once", a.Body)
		}
	}
}
