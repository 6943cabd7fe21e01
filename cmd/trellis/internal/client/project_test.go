package client

import (
	"path/filepath"
	"strings"
	"testing"
)

var invalidProjects = map[string]string{
	"environments: [a]":                                       "must be a mapping",
	"environments: {a: {url: 'https://a'}}":                   "must have the keys",
	"environments: {local: {token: a}}":                       `unknown key "token"`,
	"environments: {local: {url: 'https://a'}}":               "must be a loopback address",
	"environments: {local: {app: '${env:A}'}}":                "without ${env:NAME}",
	"environments: {local: {org: ..}}":                        "invalid name",
	"environments: {local: {}, local: {}}":                    "only once",
	"environments: {a: {url: 'https://a@b', org: a, app: a}}": "must have the form",
	"secrets: {A: b}":                                         "list of names",
	"functions: ../a":                                         "inside the project",
	"environments: {local: {vars: {A: [b]}}}":                 "vars.A must be a string",
	"environments: {local: {vars: {A: '${env:B}'}}}":          "without ${env:NAME}",
	"environments: {local: {vars: {a-b: c}}}":                 "invalid name",
	"site: {dir: .}":                                          "subdirectory",
}

func TestInvalidProjectKeysAreRejected(t *testing.T) {
	for text, want := range invalidProjects {
		if _, err := parseProject(".", []byte("version: 1\n"+text)); err == nil || !strings.HasPrefix(err.Error(), "trellis.yaml:2: ") || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func FuzzProjectFiles(f *testing.F) {
	for text := range invalidProjects {
		f.Add(text)
	}
	f.Add("A='b'\nC=\"d")
	f.Fuzz(func(t *testing.T, text string) {
		parseSecrets("", text)
		if p, err := parseProject(".", []byte(text)); err == nil && (!filepath.IsLocal(p.Path(p.Functions)) || !filepath.IsLocal(p.Path(p.Site.Dir))) {
			t.Errorf("a directory is outside of the project: %+v", p)
		}
	})
}
