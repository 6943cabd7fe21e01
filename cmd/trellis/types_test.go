package main

import (
	"bytes"
	"go/parser"
	"go/token"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestTypesCommandGeneratesEntityTypes(t *testing.T) {
	s := apitest.Start(t)
	for path, body := range map[string]string{
		"/items": `{"name":"milk","price":2.5,"size":{"w":3}}`, "/orders/_settings": `{"schema":{"required":["total"],"properties":{"total":{"type":"integer"}}}}`,
	} {
		if a, err := s.Do("POST", s.App+path, s.Admin, body); err != nil || a.Status != 200 {
			t.Fatalf("%s: %v %s", path, err, a.Body)
		}
	}
	t.Setenv("TRELLIS_TOKEN", s.Admin)
	for lang, wants := range map[string][]string{
		"ts": {"export interface Item extends Entity {", "price?: number;", "total: number;"},
		"go": {"type Item struct {", "Total int64 `json:\"total\"`"},
	} {
		cmd := newRoot()
		var out bytes.Buffer
		cmd.SetOut(&out)
		cmd.SetArgs([]string{"types", "--url", s.URL, "--org", "acme", "--app", "sandbox", "--lang", lang})
		if err := cmd.Execute(); err != nil {
			t.Fatal(err)
		}
		for _, want := range wants {
			if !strings.Contains(out.String(), want) {
				t.Errorf("%s without %s:\n%s", lang, want, out.String())
			}
		}
		if lang != "go" {
			continue
		}
		if _, err := parser.ParseFile(token.NewFileSet(), "types.go", out.String(), parser.AllErrors); err != nil {
			t.Errorf("%v:\n%s", err, out.String())
		}
	}
}

func TestProjectTypesNeedNoServer(t *testing.T) {
	enterProject(t, `version: 1
autoCreateCollections: false
branding: {displayName: '${env:UNSET}'}
collections:
  Note:
    stamp: {owner: '${user}'}
    schema: {$ref: '#/$defs/note', $defs: {note: {additionalProperties: false, required: [text], properties: {text: {type: string}}}}}
  tags:
    references: {board: {collection: boards}}
    schema: {anyOf: [{additionalProperties: false}, {$ref: '#/anyOf/1'}]}
  drafts:
`)
	t.Setenv("TRELLIS_URL", "http://127.0.0.1:1")
	for _, want := range []string{
		"  boards: Board;\n", "  notes: Note;\n", "  users: User;\n  /**", "[exhaustive: symbol]: never;",
		"  readonly owner?: string;\n  text: string;\n  readonly metadata:",
		"  board?: string;\n  [name: string]: any;\n", "Draft extends Entity {\n  [name: string]: any;\n}",
	} {
		expectCommand(t, "", "types", want)
	}
	expectCommand(t, "", "types --lang go", "type Note struct")
	expectCommand(t, "", "types --app other", "!missing credentials")
}
