package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestDevProject edits a new project while "trellis dev" runs, and then restarts the command.
func TestDevProject(t *testing.T) {
	if testing.Short() {
		t.Skip("deploys functions to a server process")
	}
	enterProject(t, "")
	expectCommand(t, "", "init", "Created")
	port := devPort(t)
	var dev *process
	await := func(want string) {
		t.Helper()
		waittest.Until(t, "the command prints "+want, func() bool {
			if strings.Contains("\n"+dev.out.String(), "\ntrellis: ") {
				t.Fatal("the command failed")
			}
			return strings.Contains(dev.out.String(), want)
		}, dev.out)
	}
	start := func() {
		p := &process{t: t, out: &syncBuffer{}, cmd: exec.Command(binary, "dev", "--port", port)}
		p.cmd.Stdout = io.MultiWriter(p.out, t.Output())
		p.cmd.Stderr = p.cmd.Stdout
		if err := p.cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { p.stop(syscall.SIGTERM) })
		dev = p
		await("Ready.")
	}
	awaitSite := func(path, want string) {
		t.Helper()
		waittest.Until(t, path+" contains "+want, func() bool {
			req, _ := http.NewRequest("GET", "http://127.0.0.1:"+port+path, nil)
			req.Host = "demo.acme.localhost:" + port
			resp, err := http.DefaultClient.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			body, _ := io.ReadAll(resp.Body)
			return strings.Contains(string(body), want)
		}, dev.out)
	}
	read := func(path string) string { text, _ := os.ReadFile(path); return string(text) }

	start()
	if strings.Contains(dev.out.String(), "error") {
		t.Error("the first start printed an error")
	}
	awaitSite("/.well-known/trellis.json", `"http://localhost:`+port+`/acme/demo"`)
	expectCommand(t, "", "diff", "")
	expectCommand(t, "", "dev", "!already runs")

	saveFile(t, "functions/index.ts", "export * from './more'")
	await(`Could not resolve "./more"`)
	saveFile(t, client.LocalSecretsFile, "WORD=sesame")
	saveFile(t, "functions/more.ts", `import { action, mutation } from 'trellis'
export const word = action(ctx => ctx.secrets.WORD)
export const link = action(ctx => ctx.collection('notes').fileUrl('a'))
export const add = mutation(async ctx => {
  await ctx.collection('notes').create({ text: 'milk' })
  await ctx.sendEmail({ to: 'ana@example.org', subject: 'Café', text: 'a=b', html: '<p>a' })
  console.log('added a note')
})`)
	saveFile(t, "public/new.txt", "new file")
	awaitSite("/new.txt", "new file")
	await("word  action")
	expectCommand(t, "", "call word", "sesame")
	expectCommand(t, "", "call link", "http://localhost:"+port+"/acme/demo/notes/a/_file")
	expectCommand(t, "", "call add", "")
	await("added a note")
	await("Email to <ana@example.org>: Café\n    a=b")

	settings := read(client.ProjectFileName)
	saveFile(t, client.ProjectFileName, "collections: [")
	await("trellis.yaml: invalid configuration")
	saveFile(t, client.ProjectFileName, strings.Replace(settings, "properties:", "properties:\n        pinned: { type: boolean }", 1))
	waittest.Until(t, "the types are updated", func() bool { return strings.Contains(read("trellis-app.d.ts"), "pinned?: boolean") }, dev.out)
	await("+ collections.notes.schema.properties.pinned")

	// Widening needs no confirmation here.
	saveFile(t, client.ProjectFileName, strings.Replace(read(client.ProjectFileName), "read: owner = ${user}", "read: text = 'milk'", 1))
	await("widened: 1")
	await("is up to date")

	// Removing a finished migration, or a function with queued calls, needs no confirmation here.
	saveFile(t, "functions/index.ts", `import { migration, mutation } from 'trellis'
export const first = migration({ collection: 'drafts', remove: ['a'] })
export const later = mutation(ctx => ctx.schedule(later, {}, { at: Date.now() + 3600e3 }))`)
	await("later  mutation")
	expectCommand(t, "", "call later", "")
	saveFile(t, "functions/index.ts", "import { query } from 'trellis'\nexport const replacement = query(() => 1)")
	await("function later is removed, so 1 of")
	await("replacement  query")

	saveFile(t, "functions/index.ts", `import { migration } from 'trellis'
export const erase = migration({ collection: 'notes' }, (ctx, note) => ({ ...note, text: 'erased' }))`)
	await(`run "trellis deploy --yes" to migrate`)

	if err := dev.stop(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	saveFile(t, "functions/index.ts", "export * from './more'")
	saveFile(t, client.ProjectFileName, strings.Replace(settings, "[text]", "[title]", 1))
	start()
	await("trellis deploy --yes")
	expectCommand(t, "", "pull", "required: [text]")
	saveFile(t, client.ProjectFileName, settings+"environments: {local: {org: other, app: blog}}")
	await(`restart "trellis dev"`)
	if err := dev.stop(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	start()
	await("other/blog is up to date")
	expectCommand(t, "", "secrets list", "WORD")

	enterProject(t, settings)
	expectCommand(t, "", "dev --port "+port, "!trellis deploy --watch")
}

// TestDevWorksWithoutNode1 uses the watcher and other commands after node 1 has been killed.
func TestDevWorksWithoutNode1(t *testing.T) {
	if testing.Short() {
		t.Skip("deploys functions to three server processes")
	}
	enterProject(t, "")
	expectCommand(t, "", "init", "Created")
	t.Setenv("TRELLIS_PARTITIONS", "1")
	port := devPort(t)
	dev := &process{t: t, out: &syncBuffer{}, cmd: exec.Command(binary, "dev", "--nodes", "3", "--port", port)}
	dev.cmd.Env = append(os.Environ(), "TRELLIS_SUPERUSER_PASSWORD="+testPassword)
	dev.cmd.Stdout, dev.cmd.Stderr = dev.out, dev.out
	if err := dev.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dev.stop(syscall.SIGTERM) })
	await := func(want string) {
		t.Helper()
		waittest.Until(t, "the command prints "+want, func() bool { return strings.Contains(dev.out.String(), want) }, dev.out)
	}
	await("Ready.")
	pid, err := strconv.Atoi(regexp.MustCompile(`node-1: .*, process (\d+)`).FindStringSubmatch(dev.out.String())[1])
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	await("node-1 exited")

	saveFile(t, "functions/index.ts", `import { mutation } from 'trellis'
export const survive = mutation(() => { console.log('still running') })`)
	await("survive  mutation")
	expectCommand(t, "", "call survive", "")
	await("log: still running")
	expectCommand(t, "", "logs", "still running")
	expectCommand(t, "", "dev", "!already runs")

	t.Chdir(t.TempDir())
	t.Setenv("TRELLIS_SUPERUSER_PASSWORD", testPassword)
	expectCommand(t, "", "logs --org acme --app demo --url http://127.0.0.1:"+port, "still running")
	if err := dev.stop(syscall.SIGTERM); err != nil {
		t.Errorf("stop: %v\n%s", err, dev.out)
	}
}

// TestDevTrustsOnlyItsProject starts with the accounts of a data directory of release 0.3.0, and
// then with a new directory.
func TestDevTrustsOnlyItsProject(t *testing.T) {
	if testing.Short() {
		t.Skip("deploys functions to a server process")
	}
	const published = "s3same-open"
	enterProject(t, "")
	expectCommand(t, "", "init", "Created")
	var url string
	send := func(method, path, token, body string, want int) string {
		t.Helper()
		req, _ := http.NewRequest(method, url+"/management"+path, strings.NewReader(body))
		if token != "" {
			req.Header.Set("Authorization", "Bearer "+token)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		if resp.StatusCode != want {
			t.Errorf("%s %s: got %d %s, want %d", method, path, resp.StatusCode, text, want)
		}
		_, token, _ = strings.Cut(string(text), `"access_token":"`)
		token, _, _ = strings.Cut(token, `"`)
		return token
	}
	register := func(org, user string, want int) {
		send("POST", "/orgs", "", fmt.Sprintf(`{"organization":%q,"username":%q,"email":"%[2]s@example.org","password":%q}`, org, user, published), want)
	}
	signIn := func(user, password string, want int) string {
		t.Helper()
		return send("POST", "/token", "", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":%q}`, user, password), want)
	}
	// runDev calls f while the command runs, and returns the password that the command printed.
	runDev := func(f func()) string {
		t.Helper()
		port := devPort(t)
		dev := &process{t: t, out: &syncBuffer{}, cmd: exec.Command(binary, "dev", "--port", port)}
		dev.cmd.Stdout, dev.cmd.Stderr = dev.out, dev.out
		if err := dev.cmd.Start(); err != nil {
			t.Fatal(err)
		}
		defer dev.stop(syscall.SIGTERM)
		waittest.Until(t, "the project is deployed", func() bool { return strings.Contains(dev.out.String(), "Ready.") }, dev.out)
		url = "http://127.0.0.1:" + port
		_, password, _ := strings.Cut(dev.out.String(), "(username dana, password ")
		password, _, _ = strings.Cut(password, ")")
		signIn("dana", published, 400)
		signIn("dana", password, 200)
		expectCommand(t, "", "call hello", "Hello")
		f()
		return password
	}

	old := launch(t, filepath.Join(client.DevDir, "node-1"), "TRELLIS_NODE_ID=node-1", "TRELLIS_PARTITIONS=1")
	url = old.url
	register("acme", "dana", 200)
	register("evil", "eve", 200)
	oldToken := signIn("dana", published, 200)
	if err := old.stop(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	first := runDev(func() {
		send("GET", "/orgs/acme", oldToken, "", 401)
		register("later", "lee", 400)
		send("PUT", "/orgs/evil/apps/sandbox/functions", signIn("eve", published, 200), `{"code":"export {}"}`, 403)
	})
	if runDev(func() {}) != first {
		t.Error("a restart changed the password")
	}
	if err := os.RemoveAll(client.DevDir); err != nil {
		t.Fatal(err)
	}
	if runDev(func() {}) == first {
		t.Error("a new data directory has the same password")
	}
}

// TestDevRejectsAnOrganizationThatAnotherClientHasRegistered starts with the state that results if
// a client wins the race during the first start.
func TestDevRejectsAnOrganizationThatAnotherClientHasRegistered(t *testing.T) {
	enterProject(t, "")
	expectCommand(t, "", "init", "Created")
	first := launch(t, filepath.Join(client.DevDir, "node-1"), "TRELLIS_NODE_ID=node-1", "TRELLIS_PARTITIONS=1")
	resp, err := http.Post(first.url+"/management/orgs", "application/json", strings.NewReader(`{"organization":"acme","username":"eve","email":"eve@example.org","password":"s3same-open"}`))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(resp.Body.Close(), first.stop(syscall.SIGTERM), os.WriteFile(filepath.Join(client.DevDir, "admin-password"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, binary, "dev", "--port", devPort(t)).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "another client") {
		t.Errorf("got error %v and output %s", err, out)
	}
}
