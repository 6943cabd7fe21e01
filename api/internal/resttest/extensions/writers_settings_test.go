package extensions_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/apitest"
)

// This file generates the settings, hooks and values for TestWritersAgree.

type writeGenerator struct{ *rand.Rand }

func (g writeGenerator) oneIn(n int) bool { return g.IntN(n) == 0 }

func (g writeGenerator) pick(list ...string) string { return list[g.IntN(len(list))] }

// some returns each element with the probability 1/n.
func (g writeGenerator) some(n int, list ...string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(string) bool { return !g.oneIn(n) })
}

func jsonObject(members []string) string { return "{" + strings.Join(members, ",") + "}" }

// writerHooks are the bodies of the hooks. The empty string means that there is no hook.
var writerHooks = []string{
	``,
	`if (entity?.draft) return { ...entity, status: null }`,
	`if (entity?.review?.ok || !entity && former.kind === 'a') throw new Rejection('denied')`,
	`if (entity) return { ...entity, size: typeof entity.n === 'number' ? entity.n * 2 : null, status: entity.draft ? null : entity.status }`,
	`if (entity?.args) return { ...entity, args: null, review: entity.args }`,
}

// drawnSettings are the settings that determine the result of a write.
type drawnSettings struct {
	fields   apitest.Object
	declared []string // declared paths
	onlyPNG  bool     // whether the schema restricts files
}

// settings draws every setting, so that the result replaces any earlier settings. If independent is
// true, the result of a write does not depend on other entities.
func (g writeGenerator) settings(independent bool) drawnSettings {
	s := drawnSettings{fields: apitest.Object{}}
	set := func(name, value string, declared ...string) {
		s.fields[name] = json.RawMessage(value)
		for _, path := range declared {
			if strings.Contains(value, path[strings.LastIndexByte(path, '.')+1:]) {
				s.declared = append(s.declared, path)
			}
		}
	}
	properties := g.some(2,
		`"review":{"type":"object","properties":{"ok":{"const":false}}}`,
		`"n":{"type":"number","minimum":0}`,
		`"status":{"enum":["open","published"]}`,
		`"location":{"required":["lat","lon"]}`,
		`"items":{"items":{"$ref":"#/$defs/item"}}`,
		`"file-metadata":{"properties":{"content-type":{"const":"image/png"}}}`,
	)
	if set("schema", "null"); !g.oneIn(3) {
		text := jsonObject(properties)
		set("schema", `{"$defs":{"item":{"properties":{"skuKey":{"type":"string"}}}},"properties":`+text+`}`, "review.ok", "status")
		if s.onlyPNG = strings.Contains(text, "image/png"); strings.Contains(text, "$ref") {
			s.declared = append(s.declared, "items.skuKey")
		}
	}
	set("defaults", jsonObject(g.some(2, `"status":"published"`, `"n":1`, `"stats":{"likes":2}`)), "status")
	set("stamp", jsonObject(g.some(2, `"owner":"${user}"`, `"pending":true`)), "owner", "pending")
	set("readOnly", g.pick(`[]`, `["rank"]`), "rank")
	set("immutable", g.pick(`[]`, `["kind"]`), "kind")
	set("hidden", g.pick(`[]`, `["secret"]`))
	set("rules", fmt.Sprintf(`{"read":%q,"create":%q,"update":%q,"delete":%q}`,
		g.pick("true", "owner = ${user} or review.ok = true or kind = 'a'", "kind = 'a'"),
		g.pick("true", "true", "not locked = true", "not review any (ok = true)", "false"),
		g.pick("true", "true", "not locked = true"), g.pick("true", "not n = 5")), "review.ok", "kind", "locked")
	if !independent {
		set("unique", g.pick(`[]`, `[["code"]]`, `[["status","code"]]`), "code")
		set("references", g.pick(`{}`, `{"target":{"collection":"targets"}}`))
		set("sequences", g.pick(`{}`, `{}`, `{"number":{}}`))
	}
	return s
}

// indexes draws settings that must not change any result. A write by query that is not strict needs
// an index for its condition.
func (g writeGenerator) indexes(strict bool) string {
	needed := `"owner","review.ok","kind"`
	if !strict {
		needed += `,"group","name"`
	}
	return fmt.Sprintf(`{"fields":%s,"indexes":%s}`, g.pick(`"all"`, `[`+needed+`]`, `[`+needed+`,"n"]`), g.pick(`[]`, `[["kind","owner"]]`))
}

// Values of properties. Each list holds the alternatives for one property.
var (
	plainValues = [][]string{
		{`"n":1`, `"n":5`, `"n":-1`, `"n":0.5`, `"n":null`, `"n":"7"`},
		{`"status":"open"`, `"status":"closed"`, `"status":""`, `"status":null`},
		{`"code":"x"`, `"code":"X"`, `"code":"y"`, `"code":["x"]`, `"code":1`, `"code":null`},
		{`"draft":true`, `"draft":false`},
		{`"review":{"ok":false}`, `"review":{"ok":true}`, `"review":{"note":"é\u2028"}`, `"review":null`},
		{`"location":{"lat":59.9,"lon":10.7}`, `"location":{"latitude":1,"longitude":2}`, `"location":{"lat":1,"lng":2}`},
		{`"kind":"a"`, `"kind":"b"`},
		{`"group":"g"`, `"group":"h"`},
		{`"items":[{"skuKey":"a"},{"skuKey":"b"}]`, `"items":[{"skuKey":1}]`, `"items":[]`},
	}
	awkwardValues = []string{
		`"review":{"OK":true}`, `"review":{"o\u212a":true}`, `"review":{"\u006fk":true}`, `"review":{"ok":false,"Ok":true}`, `"review.ok":true`,
		`"Review":{"ok":true}`, `"rev\u0130ew":{"ok":true}`, `"review":{"":{"ok":true}}`, `"review.ok.x":1`, `"review.note":1`, `"":{"review":{"OK":true}}`,
		`"args":{"ok":false}`, `"args":{"OK":true}`, `"items":[{"skukey":1}]`, `"items.skuKey":1`,
		`"Status":"closed"`, `"\u017ftatus":"closed"`, `"STATUS":null`, `"KIND":"a"`, `"\u212aind":"a"`, `"Locked":true`, `"Code":"x"`, `"PENDING":true`,
		`"Extra":1`, `"extra":2`, `"EXTRA":null`, `"apple.notifier.id":"t"`, `"Type":"t"`, `"file-metadata.content-type":"image/png"`,
		`"locked":true`, `"rank":1`, `"secret":"s"`, `"pending":false`, `"stats":{"Likes":1}`, `"stats":3`, `"timestamp":1`,
		`"target":"$TARGET"`, `"target":"00000000-0000-7000-8000-000000000001"`, `"target":7`, `"id":"ABCDEFAB-0000-7000-8000-000000000001"`,
	}
	// exactValues do not survive JavaScript.
	exactValues = []string{`"big":1234567890123456789`, `"big":[9007199254740993,9007199254740992]`, `"ratio":1.50e1`}
)

// members draws the members of a body. No name is repeated exactly.
func (g writeGenerator) members(throughJavaScript bool) []string {
	var members []string
	for _, alternatives := range plainValues {
		if g.oneIn(4) {
			members = append(members, g.pick(alternatives...))
		}
	}
	for g.oneIn(3) {
		member := g.pick(awkwardValues...)
		// Unlike other strict writers, a mutation may repeat a stored value under another spelling
		// of an undeclared name. Avoid that case by giving each spelling its own value.
		name, value, _ := strings.Cut(member, ":")
		if throughJavaScript && value != "null" && (name != strings.ToLower(name) || strings.Contains(name, `\u`)) {
			member = name + ":" + name
		}
		members = append(members, member)
	}
	if !throughJavaScript && g.oneIn(6) {
		members = append(members, g.pick(exactValues...))
	}
	seen := map[string]bool{}
	return slices.DeleteFunc(members, func(member string) bool {
		name, _, _ := strings.Cut(member, `":`)
		defer func() { seen[name] = true }()
		return seen[name]
	})
}

// logicalWrite is a write that every writer can express in its own way.
type logicalWrite struct {
	Op   string          `json:"op"`   // create, update, upsert, delete, add, updateGroup or deleteGroup
	Name string          `json:"name"` // name of the entity, or the value of the property "group"
	Body json.RawMessage `json:"body"`
	// likeNext marks the upsert of a name that is in use. If a rule hides its entity, it must fail
	// like the next write, which is the same for an unused name.
	likeNext bool
}

func (w logicalWrite) String() string { return fmt.Sprintf("%s %s %s", w.Op, w.Name, w.Body) }

// writes draws at least n writes. Their property "step" starts at first, so that each one is a
// change.
func (g writeGenerator) writes(first, n int, target string, throughJavaScript bool) (list []logicalWrite) {
	for i := first; len(list) < n; i++ {
		w := logicalWrite{Name: g.pick("a", "b", "c", "d", "e", "f")}
		w.Op = g.pick("create", "create", "update", "update", "update", "upsert", "upsert", "delete", "add", "updateGroup", "deleteGroup", "probe")
		members := append(g.members(throughJavaScript), fmt.Sprintf(`"step":%d`, i))
		switch w.Op {
		case "create":
			w.Name += g.pick("", fmt.Sprint(i))
			members = append(members, fmt.Sprintf(`%q:%q`, g.pick("name", "name", "Name"), w.Name))
		case "add":
			members = []string{g.pick(`"n":1`, `"n":-2.5`, `"stats":{"likes":1}`, `"stats.likes":2`, `"Stats":{"likes":1}`, `"rank":1`, `"review":{"OK":1}`)}
		case "updateGroup", "deleteGroup":
			w.Name = g.pick("g", "h")
		}
		w.Body = json.RawMessage(strings.ReplaceAll(jsonObject(members), "$TARGET", target))
		if w.Op == "probe" {
			list = append(list, logicalWrite{Op: "upsert", Name: w.Name, Body: w.Body, likeNext: true})
			w.Op, w.Name = "upsert", fmt.Sprint("unused", i)
		}
		list = append(list, w)
	}
	return list
}
