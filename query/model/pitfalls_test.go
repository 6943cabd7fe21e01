package model

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// mediaWarnings returns the warnings for one rule of the collection media.
func mediaWarnings(t *testing.T, which int, text string) string {
	t.Helper()
	all := map[string]*entity.Settings{}
	declare := func(name string, which int, text string, references ...entity.Reference) {
		r, _, err := rule.Parse(text, func(string) (entity.ID, error) { return entity.NewID(), nil })
		if err != nil {
			t.Fatal(err)
		}
		s := entity.DefaultSettings()
		s.Rules[which].Tree = r.Tree()
		s.Model.References = references
		s.Schema = `{"$defs": {"address": {"type": "object"}}, "properties": {"address": {"$ref": "#/$defs/address"},
			"lines": {"type": "array", "items": {"type": "object"}}, "untyped": {"items": {"type": "object"}}}}`
		all[name] = &s
	}
	post := entity.Reference{Property: "post", Collection: "posts"}
	declare("posts", entity.RuleRead, "owner = ${user} or published = true")
	declare("topics", entity.RuleRead, "true")
	declare("users", entity.RuleRead, "uuid = ${user}")
	declare("comments", entity.RuleRead, "post.owner = ${user} or post.published = true", post)
	declare("media", which, text, post, entity.Reference{Property: "topic", Collection: "topics"}, entity.Reference{Property: "author", Collection: "users"},
		entity.Reference{Property: "comment", Collection: "comments"}, entity.Reference{Property: "topics", Collection: "topics", List: true})
	lookup := func(name string) (*entity.Settings, error) { return all[name], nil }
	r, _ := rule.Decode(all["media"].Rules[which].Tree)
	if _, err := ResolveRule(r, all["media"], lookup); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	warnings, err := SubqueryWarnings("media", all["media"], lookup)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(warnings, "\n")
}

func TestPathsBelowOneArrayCauseWarning(t *testing.T) {
	for text, want := range map[string]string{
		"members.user = ${user} and members.role = 'admin'":                             "below members,",
		"Members.role in ('a', 'b') and x = 1 and ${user} = members.user":               "below members,",
		"members.user = ${user} and (members.role = 'admin' or open = true)":            "below members,",
		"members.user = ${user} and members.role != 'viewer'":                           "below members,",
		"members.user = ${user} and members.accepted is not null":                       "below members,",
		"not (members.user != ${user} or members.role != 'admin')":                      "below members,",
		"not (members.user = ${user} and members.role = 'banned')":                      "below members,",
		"members.user.id = ${user} and members.rights.edit = true":                      "below members,",
		"address.people.user = ${user} and address.people.role = 'a'":                   "below address.people,",
		"lines.sku = 'tea' and lines.count > 9":                                         "below lines,",
		"untyped.a = 1 and untyped.b = 1":                                               "below untyped,",
		"post in (select uuid from posts where m.user = ${user} and m.role = 'a')":      "below m,",
		"uuid in (select cover from posts where m.user = ${user} and m.role = 'a')":     "below m,",
		"post.m.user = ${user} and post.m.role = 'a'":                                   "below m,",
		"post.m.user = ${user} and post.m.role != 'a'":                                  "below post.m,",
		"topics.owner = ${user} and topics.open = true":                                 "through the list topics,",
		"topics in (select uuid from topics where owner = ${user} and open = true)":     "",
		"members.user = ${user} or members.role = 'admin'":                              "",
		"members.user != ${user} and members.role != 'admin'":                           "",
		"members.user = ${user} and (owner = ${user} or others.role = 'a')":             "",
		"address.city = 'a' and address.zip = 'b'":                                      "",
		"post.owner = ${user} and post.archived != true":                                "",
		"post.address.city = 'a' and post.address.zip != 'b'":                           "",
		"file-metadata.content-type = 'image/png' and file-metadata.content-length < 9": "",
	} {
		got := mediaWarnings(t, entity.RuleUpdate, text)
		if !strings.Contains(got, want) || want == "" && strings.Contains(got, "several paths") {
			t.Errorf("%s: got the warnings %q, want %q", text, got, want)
		}
	}
}
