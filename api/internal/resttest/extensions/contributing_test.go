package extensions_test

import (
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/setting"
)

// This file compiles and runs the example extension of CONTRIBUTING.md.

// Config holds the settings of notes.
type Config struct {
	MaxBytes int `key:"note-max-bytes" default:"200" range:"1,1000" help:"maximum length of a note, in bytes"`
}

type note struct {
	Text string `json:"text" doc:"content of the note"`
}

// An application has at most 100 notes. The prefix is part of the stored format.
var notes = records.Declare[note]("note/", 100)

// Install adds the routes for notes.
func Install(h *ext.Host, cfg Config) {
	h.AddRoutes(route.Route{
		Pattern: "PUT " + route.App + "/notes/{note}", Handle: cfg.putNote, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "note.update",
		Doc: "Creates or replaces a note.", Placeholders: map[string]string{"note": "name of the note"},
		Request: note{}, Response: route.Result[note]{}, Example: `{"text": "milk"}`,
	})
}

func (cfg Config) putNote(c *route.Call) (*wire.Response, error) {
	if err := c.Req.CheckBodyFields("text"); err != nil {
		return nil, err
	}
	body, err := c.Req.Object()
	if err != nil {
		return nil, err
	}
	var n note
	if json.Unmarshal(body, &n) != nil || n.Text == "" || len(n.Text) > cfg.MaxBytes {
		return nil, fault.New(fault.IllegalArgument, "text must be a string of 1 to %d bytes", cfg.MaxBytes)
	}
	err = notes.Update(c, c.App.Number, c.Segment("note"), func(r *records.Record[note]) error {
		r.Value = n
		return nil
	})
	if err != nil {
		return nil, err
	}
	return wire.Management("put note").Field("data", n), nil
}

func TestContributingExampleWorks(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) {
		c.TestExtension = func(h *ext.Host) { Install(h, setting.WithDefaults(Config{})) }
	}})
	const path = "/management/orgs/acme/apps/shop/notes/todo"
	w.OK(apitest.Call{Method: "PUT", Path: path, Token: w.Super, Body: apitest.Object{"text": "milk"}})
	log := w.OK(apitest.Call{Path: "/management/orgs/acme/audit", Token: w.Super})
	if !strings.Contains(log.Text, "note.update") {
		t.Errorf("got the audit log %s, want a note.update event", log.Text)
	}
}

func TestContributingExampleIsCurrent(t *testing.T) {
	page, err := os.ReadFile("../../../../CONTRIBUTING.md")
	if err != nil {
		t.Fatal(err)
	}
	source, err := os.ReadFile("contributing_test.go")
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	if len(blocks) == 0 {
		t.Fatal("the page has no example")
	}
	for _, block := range blocks {
		if !strings.Contains(strings.ReplaceAll(string(source), "\t", ""), strings.ReplaceAll(block[1], "\t", "")) {
			t.Errorf("this file lacks a block of the page:\n%s", block[1])
		}
	}
}
