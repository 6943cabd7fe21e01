package model

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestMisleadingNestedPathsAreRejected(t *testing.T) {
	s := entity.DefaultSettings()
	s.Model.References = []entity.Reference{{Property: "post", Collection: "posts"}, {Property: "topics", Collection: "topics", List: true}}
	s.Model.ReadOnly = []string{"school"}
	s.Schema = `{"$defs": {"list": {"type": "array"}}, "properties": {"m": {"$ref": "#/$defs/list"}, "untyped": {"items": {}},
		"address": {"type": "object", "properties": {"people": {"type": "array"}}},
		"orders": {"type": "array", "items": {"properties": {"lines": {"type": "array"}}}}}}`
	lookup := func(string) (*entity.Settings, error) { return &s, nil }
	for text, want := range map[string]string{
		"m.user = ${user} and m.role = 'admin'":                                     "below the array m ",
		"M.role in ('a', 'b') and x = 1 and ${user} = m.user":                       "below the array m ",
		"m.user = ${user} and (m.role = 'admin' or open = true)":                    "below the array m ",
		"m.user = ${user} and m.role != 'viewer'":                                   "below the array m ",
		"not (m.user != ${user} or m.role != 'admin')":                              "below the array m ",
		"not (m.user = ${user} and m.role = 'banned')":                              "below the array m ",
		"m.age > 5 and m.age < 9":                                                   "below the array m ",
		"m any (user = ${user}) and m.role = 'admin'":                               "below the array m ",
		"untyped.a = 1 and untyped.b = 1":                                           "below the array untyped ",
		"address.people.user = ${user} and address.people.role = 'a'":               "below the array address.people ",
		"orders any (lines.a = 1 and lines.b = 1)":                                  "below the array orders.lines ",
		"orders.lines any (a = 1) and orders.notes any (b = 1)":                     "below the array orders ",
		"uuid in (select cover from posts where m.user = ${user} and m.role = 'a')": "below the array m ",
		"post.m.user = ${user} and post.m.role != 'a'":                              "below the array post.m ",
		"topics.owner = ${user} and topics.open = true":                             "through the list topics ",
		"topics.m any (user = ${user}) and topics.open = true":                      "through the list topics ",

		"request.auth is not null":                                     "write ${user} for the caller",
		"auth.role = 'authenticated'":                                  "write ${user} for the caller",
		"post in (select uuid from posts where posts.owner = ${user})": "must not start with the name of its collection",
		"uuid not in (select post from blocks where a = ${user})":      "identifies an entity of media, but post of collection blocks refers to posts",
		"topics not in (select post from blocks where a = ${user})":    "identifies an entity of topics",
		"post not in (select post from blocks where a = ${user})":      "",

		"room.members = ${user}":                                 "room is not a reference in media",
		"room.school = ${user.school}":                           "room is not a reference in media",
		"room.archived != true":                                  "room is not a reference in media",
		"room.archived is null":                                  "room is not a reference in media",
		"room.state not in ('a')":                                "room is not a reference in media",
		"room.members any (user = ${user})":                      "room is not a reference in media",
		"address.owner.id = ${user}":                             "address.owner is not a reference in media",
		"post.room.members = ${user}":                            "room is not a reference in posts",
		"uuid not in (select cover from posts where room.a = 1)": "room is not a reference in posts",

		"m any (user = ${user} and role = 'admin')":                                                           "",
		"m any (user = ${user}) and m any (role = 'admin')":                                                   "",
		"post.m any (user = ${user}) and not post.m any (role = 'a')":                                         "",
		"orders any (a.b = ${user} and a.c != 1 and lines any (a = 1))":                                       "",
		"room any (members = ${user})":                                                                        "",
		"m.user = ${user} or m.role = 'admin'":                                                                "",
		"m.user != ${user} and m.role not in ('a', 'b')":                                                      "",
		"address.city = 'a' and address.zip != 'b'":                                                           "",
		"flags.open = true and flags.until > ${now}":                                                          "",
		"post.owner = ${user} and post.archived != true":                                                      "",
		"file-metadata.content-type != 'image/png'":                                                           "",
		"topics in (select uuid from topics where owner = ${user} and open = true)":                           "",
		"topics in (select uuid from topics where a = 1) and topics in (select uuid from topics where b = 1)": "",
	} {
		err := cmp.Or(CheckRule("media", entity.RuleRead, text, lookup, SchemaCache{}, func(string) PropertyTypes { return nil })...)
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestAnyFollowsAReferenceButDoesNotEndAtOne(t *testing.T) {
	s := entity.DefaultSettings()
	s.Model.References = []entity.Reference{{Property: "room", Collection: "rooms"}}
	lookup := func(string) (*entity.Settings, error) { return &s, nil }
	const rejected = "must not end at the reference"
	for text, want := range map[string]string{
		"room.m any (a = ${user} and b any (c = 1))": "room in (select uuid from rooms where m any (a = ${user} and b any (c = 1)))",
		"not room.m any (a = 1)":                     "room not in (select uuid from rooms where m any (a = 1))",
		"room any (true)":                            rejected,
		"not room any (a = 1)":                       rejected,
		"not (room.a = 1 and room any (a = 1))":      rejected,
		"not room.room any (a = 1)":                  rejected,
	} {
		r, err := rule.ParseStored(text)
		if err != nil {
			t.Fatal(err)
		}
		r, err = ResolveRule(ExpandRule(r, &s), &s, lookup)
		if got := fmt.Sprint(r, err); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
