//go:build e2e

package main

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/storage/waittest"
)

// TestDevProject edits a new project while "trellis dev" runs, and then restarts the command.
func TestDevProject(t *testing.T) {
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
	saveFile(t, localSecretsFile, "WORD=sesame")
	saveFile(t, "functions/more.ts", `import { action, mutation } from 'trellis'
export const word = action(ctx => ctx.secrets.WORD)
export const add = mutation(async ctx => {
  await ctx.collection('notes').create({ text: 'milk' })
  await ctx.sendEmail({ to: 'ana@example.org', subject: 'Café', text: 'a=b', html: '<p>a' })
  console.log('added a note')
})`)
	saveFile(t, "public/new.txt", "new file")
	awaitSite("/new.txt", "new file")
	await("Deployment 2 ")
	expectCommand(t, "", "call word", "sesame")
	expectCommand(t, "", "call add", "")
	await("added a note")
	await("Email to <ana@example.org>: Café\n    a=b")

	settings := read(projectFileName)
	saveFile(t, projectFileName, "collections: [")
	await("trellis.yaml: invalid configuration")
	saveFile(t, projectFileName, strings.Replace(settings, "properties:", "properties:\n        pinned: { type: boolean }", 1))
	waittest.Until(t, "the types are updated", func() bool { return strings.Contains(read(appTypesFile), "pinned?: boolean") }, dev.out)

	saveFile(t, "functions/index.ts", `import { migration } from 'trellis'
export const erase = migration({ collection: 'notes' }, (ctx, note) => ({ ...note, text: 'erased' }))`)
	await("trellis deploy --yes")

	if err := dev.stop(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	saveFile(t, "functions/index.ts", "export * from './more'")
	saveFile(t, projectFileName, strings.Replace(settings, "[text]", "[title]", 1))
	start()
	await("trellis deploy --yes")
	expectCommand(t, "", "pull", "required: [text]")
	saveFile(t, projectFileName, settings+"environments: {local: {org: other, app: blog}}")
	await("other/blog is up to date")
	expectCommand(t, "", "secrets list", "WORD")

	enterProject(t, settings)
	expectCommand(t, "", "dev --port "+port, "!trellis deploy --watch")
}
