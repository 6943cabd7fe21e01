package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
)

// A step is a shell command from a document, together with its expected output.
type step struct {
	command string
	want    string
}

// parseSteps extracts the steps from the console blocks of a document, or of the section with the
// given heading.
func parseSteps(t *testing.T, document, heading string) []step {
	t.Helper()
	text := readRepositoryFile(t, document)
	if heading != "" {
		_, after, found := strings.Cut(text, "## "+heading+"\n")
		if !found {
			t.Fatalf("%s has no %s", document, heading)
		}
		text, _, _ = strings.Cut(after, "\n## ")
	}
	var steps []step
	for i, block := range strings.Split(text, "```") {
		if transcript, ok := strings.CutPrefix(block, "console\n"); ok && i%2 == 1 {
			steps = append(steps, parseTranscript(transcript)...)
		}
	}
	return steps
}

// parseTranscript parses a console block. A line that starts with "$ " is a command. A command
// continues on the next line after a trailing backslash or an unclosed quote. All other lines are
// expected output.
func parseTranscript(text string) (steps []step) {
	more := false
	for line := range strings.SplitSeq(text, "\n") {
		switch {
		case strings.HasPrefix(line, "$ "):
			steps = append(steps, step{command: strings.TrimPrefix(line, "$ ")})
		case more:
			steps[len(steps)-1].command += "\n" + line
		case len(steps) > 0:
			steps[len(steps)-1].want += line + "\n"
		}
		more = strings.HasSuffix(line, `\`) ||
			len(steps) > 0 && steps[len(steps)-1].want == "" && strings.Count(steps[len(steps)-1].command, "'")%2 == 1
	}
	return steps
}

// documentURL is the server URL that the documentation uses in its examples.
const documentURL = "http://localhost:8080"

// deployCommand matches the commands that check the settings of a project.
var deployCommand = regexp.MustCompile(`trellis (deploy|diff)`)

// TestReadmeTour runs the commands of the README and then those of the quickstart, against one
// server with the default settings. Its directory has the files that "make run" leaves in a clone.
func TestReadmeTour(t *testing.T) {
	t.Parallel()
	readme := parseSteps(t, "README.md", "")
	quickstart := parseSteps(t, "docs/tutorials/quickstart.md", "")
	if len(readme) < 9 || len(quickstart) < 15 {
		t.Fatalf("the README has only %d commands, and the quickstart %d", len(readme), len(quickstart))
	}
	if quickstart[1].command != readme[1].command {
		t.Fatalf("the quickstart must create the organization as the README does, but runs %s", quickstart[1].command)
	}
	quickstart = slices.Delete(quickstart, 1, 2)

	clone := t.TempDir()
	if err := os.Symlink(binary, filepath.Join(clone, "trellis")); err != nil {
		t.Fatal(err)
	}
	server := launch(t, filepath.Join(clone, "trellis-data"))
	url := startValidatingProxy(t, server.url)
	runStepsAt(t, readme, url, clone, "TRELLIS_URL="+url, "HOME="+t.TempDir(), "XDG_CONFIG_HOME=")
	_, page, _ := strings.Cut(readRepositoryFile(t, "docs/tutorials/quickstart.md"), "```html\n")
	page, _, _ = strings.Cut(page, "```")
	if err := os.WriteFile(filepath.Join(clone, "index.html"), []byte(page), 0o600); err != nil {
		t.Fatal(err)
	}
	runStepsAt(t, quickstart, url, clone)
}

// runSteps runs the commands in a single shell in dir, and compares their output with the output in
// the document.
func runSteps(t *testing.T, steps []step, url, dir string, env ...string) {
	t.Helper()
	runStepsAt(t, steps, startValidatingProxy(t, url), dir, env...)
}

// runStepsAt is like [runSteps], but sends the requests directly to url.
func runStepsAt(t *testing.T, steps []step, url, dir string, env ...string) {
	t.Helper()
	const mark = "-- end of step --"
	var script strings.Builder
	for _, s := range steps {
		fmt.Fprintf(&script, "%s\necho; echo '%s'; echo '%[2]s' >&2\n", strings.ReplaceAll(s.command, documentURL, url), mark)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", script.String())
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	cmd.WaitDelay = 10 * time.Second
	var errOut bytes.Buffer
	cmd.Stderr = &errOut
	out, err := cmd.Output()
	got, diagnostics := strings.Split(string(out), mark+"\n"), strings.Split(errOut.String(), mark+"\n")
	stderr := strings.Join(diagnostics, "")
	for i, s := range steps {
		if i == len(got)-1 {
			t.Fatalf("%s\ndid not complete: %v\n%s\n%s", s.command, err, got[i], stderr)
		}
		have := strings.ReplaceAll(strings.TrimSpace(got[i]), url, documentURL)
		want := strings.ReplaceAll(strings.TrimSpace(s.want), "http://127.0.0.1:8080", documentURL)
		if err := compare(have, want); err != nil {
			t.Errorf("%s\nprints   %s\ndocument: %s\n%v", s.command, have, s.want, err)
		}
		if deployCommand.MatchString(s.command) && i < len(diagnostics) && strings.Contains(diagnostics[i], "warning:") {
			t.Errorf("%s\nprints a warning; correct the settings, or show it with 2>&1:\n%s", s.command, diagnostics[i])
		}
	}
	if err != nil {
		t.Error(err)
	}
	if t.Failed() {
		t.Log("standard error:", stderr)
	}
}

// startValidatingProxy starts a proxy to the server at address and returns the proxy's address. The
// proxy validates every response against the OpenAPI document, except for streams and sites.
func startValidatingProxy(t *testing.T, address string) string {
	t.Helper()
	server, err := url.Parse(address)
	if err != nil {
		t.Fatal(err)
	}
	description, err := apitest.FetchDescription(http.DefaultClient, address)
	if err != nil {
		t.Fatal(err)
	}
	proxy := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(server)
			r.Out.Host = r.In.Host
			r.Out.Header.Del("Accept-Encoding") // A compressed body cannot be validated.
		},
		ModifyResponse: func(resp *http.Response) error {
			isSite := !strings.HasPrefix(resp.Request.Host, server.Hostname())
			if isSite || strings.HasPrefix(resp.Header.Get("Content-Type"), "text/event-stream") {
				return nil
			}
			body, err := io.ReadAll(resp.Body)
			if err = errors.Join(err, resp.Body.Close()); err != nil {
				return err
			}
			resp.Body = io.NopCloser(bytes.NewReader(body))
			if err := description.Check(resp.Request.Method, resp.Request.URL.EscapedPath(), apitest.NewResponse(resp.StatusCode, resp.Header, body)); err != nil {
				t.Error(err)
			}
			return nil
		},
	}
	front := httptest.NewServer(proxy)
	t.Cleanup(front.Close)
	return front.URL
}

// compare returns an error if a response differs from the documented response. It ignores values
// that vary between runs (IDs, timestamps and tokens), and the parts of lines, strings and objects
// that the document abbreviates with "…". A line with only "…" matches any number of lines.
func compare(got, want string) error {
	var g, w any
	if json.Unmarshal([]byte(want), &w) != nil {
		pattern := regexp.MustCompile(`(?m)^ *…\n`).ReplaceAllString(regexp.QuoteMeta(want)+"\n", `(.*\n)*`)
		if !regexp.MustCompile("^" + strings.ReplaceAll(pattern, "…", ".*") + "$").MatchString(got + "\n") {
			return fmt.Errorf("outputs differ")
		}
		return nil
	}
	if err := json.Unmarshal([]byte(got), &g); err != nil {
		return fmt.Errorf("not JSON: %w", err)
	}
	return match("", g, w)
}

var volatileFields = map[string]bool{"created": true, "modified": true, "timestamp": true, "duration": true, "passwordChanged": true, "started": true, "uptime": true}

func match(path string, got, want any) error {
	switch w := want.(type) {
	case map[string]any:
		g, ok := got.(map[string]any)
		if !ok {
			return fmt.Errorf("%s: got %v, want an object", path, got)
		}
		_, cut := w["…"]
		for k := range g {
			if _, ok := w[k]; !ok && !cut {
				return fmt.Errorf("%s.%s: not in the README", path, k)
			}
		}
		for k, v := range w {
			if k == "…" {
				continue
			}
			if _, ok := g[k]; !ok {
				return fmt.Errorf("%s.%s: missing", path, k)
			}
			if _, number := g[k].(float64); number && volatileFields[k] {
				continue
			}
			if err := match(path+"."+k, g[k], v); err != nil {
				return err
			}
		}
		return nil
	case []any:
		g, ok := got.([]any)
		if !ok || len(g) != len(w) {
			return fmt.Errorf("%s: got %v, want %d elements", path, got, len(w))
		}
		for i := range w {
			if err := match(fmt.Sprintf("%s[%d]", path, i), g[i], w[i]); err != nil {
				return err
			}
		}
		return nil
	case string:
		g, ok := got.(string)
		if head, tail, cut := strings.Cut(w, "…"); ok && cut && len(g) > len(head)+len(tail) && strings.HasPrefix(g, head) && strings.HasSuffix(g, tail) {
			return nil
		}
		if !ok || g != w {
			return fmt.Errorf("%s: got %v, want %q", path, got, w)
		}
		return nil
	}
	if got != want {
		return fmt.Errorf("%s: got %v, want %v", path, got, want)
	}
	return nil
}
