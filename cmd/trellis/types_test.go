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
