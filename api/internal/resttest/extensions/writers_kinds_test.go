package extensions_test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// This file expresses a [logicalWrite] through each writer of TestWritersAgree.

// Classes of results. Any other class is the error code.
const (
	written     = "written"
	skipped     = "skipped" // A write by query has left the entity out.
	unsupported = ""        // The writer cannot express the write, so it is sent as a plain request.
)

// classOf returns the class of an error code, which is empty for a success.
func classOf(code string) string {
	switch code {
	case "":
		return written
	case "service_resource_not_found", "entity_not_found":
		return "not_found"
	case "property_type_conversion": // A mutation sees only the message.
		return "illegal_argument"
	}
	return code
}

// writerKind is one way to write entities.
type writerKind struct {
	collection string
	isFunction bool // whether the writer is strict, and has the rights of an administrator
	send       func(c *writerClient, w logicalWrite) string
}

// writerKinds lists the writers. The first one is the reference.
var writerKinds = []writerKind{
	{"singles", false, func(*writerClient, logicalWrite) string { return unsupported }},
	{"retries", false, (*writerClient).withKey},
	{"arrays", false, (*writerClient).inArray},
	{"batches", false, (*writerClient).inBatch},
	{"conditions", false, func(c *writerClient, w logicalWrite) string { return c.byQuery(w, true) }},
	{"selections", false, func(c *writerClient, w logicalWrite) string { return c.byQuery(w, false) }},
	{"uploads", false, (*writerClient).withFile},
	{"links", false, (*writerClient).throughConnection},
	{"mutations", true, func(c *writerClient, w logicalWrite) string { return c.inFunction("mutate", w) }},
	{"actions", true, func(c *writerClient, w logicalWrite) string { return c.inFunction("act", w) }},
}

// awkwardName matches a member name that is empty, dotted, capitalized or escaped.
var awkwardName = regexp.MustCompile(`"([^"]*[.A-Z\\][^"]*)?":`)

// writerFunctions performs a logical write in a function, and returns the code of its error.
const writerFunctions = `
const perform = (items, { op, name, body }) => op === 'create' ? items.create(body) : op === 'delete' ? items.delete(name) : items[op](name, body)
const decode = ({ write }) => JSON.parse(decodeURIComponent(write))
const codeOf = (e) => e.code ?? (e instanceof Rejection ? 'rejected' : /not found/.test(e.message) ? 'entity_not_found' : 'illegal_argument')
export const mutate = mutation((ctx, w) => perform(ctx.collection(w.collection), decode(w)).then(() => '', codeOf))
export const act = action((ctx, w) => perform(ctx.app.collection(w.collection), decode(w)).then(() => '', codeOf))
const content = ({ uuid, type, created, modified, number, 'file-metadata': file, ...rest }) => rest
const log = (collection) => (ctx, { entity, former }) => ctx.collection('logs').create({
  collection, subject: (entity ?? former).name, change: JSON.stringify({ former: former && content(former), entity: entity && content(entity) }) })
`

// writerClient sends the requests of one writer. It is not safe for concurrent use.
type writerClient struct {
	*writerTrial
	collection string
	key        bool // whether the next request gets an idempotency key
	sent       []sentWrite
}

// sentWrite is a request with an idempotency key, and its response.
type sentWrite struct {
	call     apitest.Call
	response apitest.Result
}

// request sends a request under the application as the trial's caller.
func (c *writerClient) request(call apitest.Call) apitest.Result {
	if c.strict && strings.Contains(call.Path, "?") {
		call.Path += "&strict=true"
	} else if c.strict {
		call.Path += "?strict=true"
	}
	if call.Path, call.Token = resttest.ShopPath+call.Path, c.token; c.key {
		call.Header = map[string]string{"Idempotency-Key": fmt.Sprint(c.collection, c.keys.Add(1)), "If-Match": call.Header["If-Match"]}
		if call.Header["If-Match"] == "" {
			delete(call.Header, "If-Match")
		}
	}
	before := c.versions()
	a := c.try(call)
	if before != nil {
		c.checkNamed(call, a, before)
	}
	if c.key {
		c.sent = append(c.sent, sentWrite{call, a})
	}
	return a
}

// versions returns the ETags of the writer's entities by UUID, or nil if it shares its collection
// with concurrent writers.
func (c *writerClient) versions() map[string]string {
	if c.collection == "races" {
		return nil
	}
	all := map[string]string{}
	a := c.try(resttest.ShopRequest(c.AdminToken, "GET", "/"+c.collection+"?limit=1000", ""))
	for i, id := range a.Each("entities", "uuid") {
		if a.Str("entities", i, "name") != "noise" {
			all[id] = a.Str("entities", i, "metadata", "etag")
		}
	}
	return all
}

// checkNamed checks that a response of any status names exactly the entities that have changed.
func (c *writerClient) checkNamed(call apitest.Call, a apitest.Result, before map[string]string) {
	after := c.versions()
	changed := slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))
	changed = slices.DeleteFunc(changed, func(id string) bool { return before[id] == after[id] })
	named := append(a.Each("entities", "uuid"), a.Each("data", "uuid")...)
	slices.Sort(changed)
	slices.Sort(named)
	if !slices.Equal(slices.Compact(changed), named) {
		c.T.Errorf("%s %s %v changed %q, but returned %s", call.Method, call.Path, call.Body, changed, a.Text)
	}
}

func (c *writerClient) class(call apitest.Call) string { return classOf(c.request(call).Str("error")) }

// single returns the plain request for a write to one entity.
func (c *writerClient) single(w logicalWrite) apitest.Call {
	call := apitest.Call{Method: "PUT", Path: "/" + c.collection + "/" + w.Name, Body: string(w.Body)}
	switch w.Op {
	case "create":
		call.Method, call.Path = "POST", "/"+c.collection
	case "update":
		call.Header = map[string]string{"If-Match": "*"}
	case "delete":
		call.Method, call.Body = "DELETE", nil
	}
	return call
}

// plain sends a write as single requests.
func (c *writerClient) plain(w logicalWrite) string {
	op, isGroup := strings.CutSuffix(w.Op, "Group")
	if op == "add" {
		return c.inBatch(w)
	} else if !isGroup {
		return c.class(c.single(w))
	}
	names := c.namesIn(w.Name)
	for _, name := range names {
		a := c.request(c.single(logicalWrite{Op: op, Name: name, Body: w.Body}))
		if isRuleDenial := a.Status == 401 && !strings.Contains(a.Text, "protected"); a.Status != 200 && !isRuleDenial {
			return classOf(a.Str("error"))
		}
	}
	if len(names) == 0 {
		return skipped
	}
	return written
}

func groupQuery(group string) string { return "select * where group = '" + group + "' order by name" }

// namesIn returns the names of the entities in a group that the caller can see.
func (c *writerClient) namesIn(group string) (names []string) {
	a := c.try(apitest.Call{Path: resttest.ShopPath + "/" + c.collection + "?strict=true&limit=1000&ql=" + url.QueryEscape(groupQuery(group)), Token: c.token})
	if a.Status != 200 {
		c.T.Errorf("list group %s of %s: %s", group, c.collection, a.Text)
	}
	return a.Each("entities", "name")
}

func (c *writerClient) withKey(w logicalWrite) string {
	c.key = true
	defer func() { c.key = false }()
	return c.plain(w)
}

func (c *writerClient) inArray(w logicalWrite) string {
	if w.Op != "create" {
		return unsupported
	}
	a := c.request(apitest.Call{Method: "POST", Path: "/" + c.collection, Body: "[" + string(w.Body) + "]"})
	return classOf(cmp.Or(a.Str("error"), a.Str("errors", 0, "error")))
}

func (c *writerClient) inBatch(w logicalWrite) string {
	if strings.HasSuffix(w.Op, "Group") {
		return unsupported
	}
	call := c.single(w)
	op := apitest.Object{"method": call.Method, "path": call.Path}
	switch w.Op {
	case "add":
		op["add"] = w.Body
	case "update":
		op["body"], op["ifMatch"] = w.Body, "*"
	case "create", "upsert":
		op["body"] = w.Body
	}
	return c.class(apitest.Call{Method: "POST", Path: "/_batch", Body: apitest.Object{"operations": []any{op}}})
}

// byQuery sends a write by query, which has either a condition or a list of names.
func (c *writerClient) byQuery(w logicalWrite, byCondition bool) string {
	op, isGroup := strings.CutSuffix(w.Op, "Group")
	if op != "update" && op != "delete" {
		return unsupported
	}
	var query string
	switch {
	case byCondition && isGroup:
		query = groupQuery(w.Name)
	case byCondition:
		query = "name = '" + w.Name + "'"
	case isGroup:
		query = "direct " + strings.Join(append(c.namesIn(w.Name), "missing"), ",")
	default:
		query = "direct " + w.Name
	}
	call := c.single(logicalWrite{Op: op, Body: w.Body})
	call.Path, call.Header = "/"+c.collection+"?limit=1000&ql="+url.QueryEscape(query), nil
	selected := c.try(resttest.ShopRequest(c.token, "GET", call.Path+"&strict=true", "")).Each("entities", "uuid")
	a := c.request(call)
	listed := append(a.Each("entities", "uuid"), a.Each("errors", "uuid")...)
	slices.Sort(selected)
	slices.Sort(listed)
	if (a.Status == 200 || listed != nil) && !slices.Equal(listed, selected) {
		c.T.Errorf("%s %s selected %q, but returned %s", call.Method, call.Path, selected, a.Text)
	}
	if a.Status == 404 || a.Status == 200 && a.Get("entities", 0) == nil {
		return skipped
	}
	return classOf(a.Str("error"))
}

// formWithFile returns a strict form with properties and a file of the given type.
func formWithFile(call apitest.Call, mediaType string) apitest.Call {
	content := map[string]string{"image/png": "\x89PNG\r\n\x1a\n", "application/pdf": "%PDF-1.4"}[mediaType]
	call.Type, call.Body = "multipart/form-data; boundary=b", fmt.Sprintf(
		"--b\r\nContent-Disposition: form-data; name=properties\r\n\r\n%s\r\n"+
			"--b\r\nContent-Disposition: form-data; name=file; filename=f\r\nContent-Type: %s\r\n\r\n%s\r\n--b--\r\n", call.Body, mediaType, content)
	return call
}

func (c *writerClient) withFile(w logicalWrite) string {
	if !c.strict || w.Op != "create" && w.Op != "upsert" { // Other forms contain only strings.
		return unsupported
	}
	return c.class(formWithFile(c.single(w), "image/png"))
}

func (c *writerClient) throughConnection(w logicalWrite) string {
	if w.Op != "create" && w.Op != "update" {
		return unsupported
	}
	call := c.single(w)
	call.Path, call.Header = "/parents/p/has"+call.Path, nil
	return c.class(call)
}

func (c *writerClient) inFunction(function string, w logicalWrite) string {
	if strings.HasSuffix(w.Op, "Group") || w.Op == "add" && function == "act" {
		return unsupported
	}
	if c.collection == "users" && function == "mutate" && bytes.Contains(w.Body, []byte(`"email"`)) { // This needs an action.
		return unsupported
	}
	if c.hook != "" && awkwardName.Match(w.Body) { // A hook can reject such a name only in a request.
		return unsupported
	}
	write, _ := json.Marshal(w)
	// The write is encoded, because a function cannot store the undeclared parts of its input.
	args := fmt.Sprintf(`{"collection":%q,"write":%q}`, c.collection, url.PathEscape(string(write)))
	a := c.try(resttest.FunctionCall(c.AdminToken, function, args))
	return classOf(cmp.Or(a.Str("error"), a.Str("data")))
}
