package main

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/buildinfo"
)

const parseExport = "testdata/parse/mongo"

func TestCommandLine(t *testing.T) {
	for _, c := range []struct{ args, output, err string }{
		{args: "--help", output: "Usage: trellis-import"},
		{args: "--version", output: "trellis-import " + buildinfo.Version},
		{args: "--from parse " + parseExport, output: `"kind":"conversion-end"`},
		{args: "", err: "--from must be"},
		{args: "--version data", err: "no other arguments"},
		{args: "--from usergrid data", err: "--from must be"},
		{args: "--from parse", err: "missing FILE"},
		{args: "--from parse --users staff data", err: "--users requires"},
		{args: "--from parse --url x data", err: "unknown flag"},
		{args: "--from pocketbase " + parseExport, err: "data.db not found"},
	} {
		var out strings.Builder
		err := run(t.Context(), strings.Fields(c.args), &out)
		if (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) || !strings.Contains(out.String(), c.output) {
			t.Errorf("%q: got %q and error %v, want %q and error %q", c.args, &out, err, c.output, c.err)
		}
	}
}

func TestCancellationStopsConversion(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := run(ctx, []string{"--from", "parse", parseExport}, io.Discard); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
}
