package functions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/protocol"
)

// TestBackgroundWorkDependsOnTheProtocol submits work that a leader of release 0.4 would run
// incorrectly or not at all.
func TestBackgroundWorkDependsOnTheProtocol(t *testing.T) {
	t.Parallel()
	if err := resttest.CompileEngine(); err != nil {
		t.Fatal(err)
	}
	forEachProtocol(t, func(t *testing.T, s *racingShop) {
		const (
			migration   = `export const m = migration({collection: 'cubes', remove: ['private']})`
			unsupported = "501 not_implemented"
			overloaded  = "503 overloaded"
		)
		export := func(ql string) apitest.Call {
			return s.manage("POST", "/exports", apitest.Object{"collection": "cubes", "format": "csv", "ql": ql})
		}
		load := func(records string) apitest.Call {
			return s.manage("POST", "/imports", apitest.Object{"collection": "rows", "format": "json", "size": 2, "records": records})
		}
		s.OK(export("select * where n = 1"))
		s.OK(load("data.items"))
		s.Deploy(resttest.Evaluators)
		for _, c := range []struct {
			want string
			call apitest.Call
		}{
			{unsupported, export("select n")},
			{overloaded, export("lines any (n = 1)")},
			{unsupported, load("*")},
			{unsupported, load("posts.*")},
			{unsupported, s.manage("POST", "/deployments?dryRun=true", apitest.Object{"functions": apitest.Object{"code": resttest.Prelude + migration}})},
			{unsupported, resttest.Confirmed(s.Deployment(migration))},
		} {
			if s.Node.Protocol() == protocol.Newest {
				s.OK(c.call)
			} else {
				s.Fails(c.want, "protocol 14", c.call)
			}
		}
	})
}

func TestRestoreOfNewSettingsLocksNothingDuringAnUpgrade(t *testing.T) {
	t.Parallel()
	s := newRacingShopAt(t, 13)
	w := &resttest.TransferEnv{Server: s.Server, T: t}
	s.AsAdmin("POST", "/posts", `{"name": "a"}`)
	export := w.Export("shop", s.AdminToken, "")
	header, _, _ := strings.Cut(export, "\n")
	// The settings of these collections need more than one command.
	var lines strings.Builder
	for i := range 40 {
		fmt.Fprintf(&lines, `{"kind":"collection","name":"list%ds"}`+"\n", i)
	}
	before := s.config()
	for settings, want := range map[string]string{
		`"model":{"references":{"post":{"collection":"posts"}}},"rules":{"read":"readable(post)"}`: "503 overloaded",
		`"rules":{"read":"lines any (n = 1)"}`:                                                     "503 overloaded",
		`"model":{"vectors":[{"property":"v","dimensions":3}]}`:                                    "412 precondition_failed",
		timeSchema + `,"times":["at"]`:                                                             "412 precondition_failed",
	} {
		body := header + "\n" + lines.String() + `{"kind":"collection","name":"photos","settings":{` + settings + "}}\n"
		s.Fails(want, "protocol 14", s.manage("POST", "/import?part=entities&replace=true", body))
	}
	if after := s.config(); after != before {
		t.Errorf("the rejected restores have changed the settings from %s to %s", before, after)
	}
	if sum := w.Load("shop", s.AdminToken, export, "&replace=true"); sum.Failed > 0 {
		t.Errorf("restore of older settings: %s", sum)
	}
}
