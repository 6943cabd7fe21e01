package main

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestExampleFunctions(t *testing.T) {
	if testing.Short() {
		t.Skip("deploys functions to a server process")
	}
	t.Parallel()
	exerciseExampleFunctions(t, startServer(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword, "TRELLIS_PARTITIONS=1", "TRELLIS_FUNCTIONS_ORGS=*"))
}

// exerciseExampleFunctions deploys the example functions with the CLI and runs each of them. It
// sends consecutive requests to different nodes.
func exerciseExampleFunctions(t *testing.T, urls ...string) {
	requests := 0
	nextURL := func() string { requests++; return urls[requests%len(urls)] }
	// On a busy machine, a call can time out before it starts, while its node compiles the engine.
	const notStarted, maxRetries = "no CPU or memory became available", 10
	run := func(stdin string, args ...string) (string, error) {
		cmd := exec.CommandContext(t.Context(), binary, append(args, "--url", nextURL(), "--org", "acme", "--app", "sandbox")...)
		cmd.Env, cmd.Stdin = append(os.Environ(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword), strings.NewReader(stdin)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	// cli checks a command's exit status and output, and returns the match of the pattern want.
	cli := func(succeeds bool, want string, args ...string) string {
		t.Helper()
		out, err := run("whsec", args...) // Only "secrets set" reads its input.
		for i := 0; i < maxRetries && err != nil && strings.Contains(out, notStarted); i++ {
			out, err = run("whsec", args...)
		}
		pattern := regexp.MustCompile("(?s)" + want)
		if (err == nil) != succeeds || !pattern.MatchString(out) {
			t.Fatalf("trellis %q: %v; want %s, got:\n%s", args, err, want, out)
		}
		return pattern.FindString(out)
	}
	request := func(method, path, body, signature string) (int, []byte) {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), method, nextURL()+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Stripe-Signature", signature)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		got, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return resp.StatusCode, got
	}
	send := func(method, path, body, signature string, status int, want string) {
		t.Helper()
		code, got := request(method, path, body, signature)
		for i := 0; i < maxRetries && bytes.Contains(got, []byte(notStarted)); i++ {
			code, got = request(method, path, body, signature)
		}
		if code != status || !bytes.Contains(got, []byte(want)) {
			t.Fatalf("%s %s: got %d %s; want %d %s", method, path, code, got, status, want)
		}
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(repositoryRoot, "sdk/test/functions"))); err != nil {
		t.Fatal(err)
	}
	writeIndex := func(code string) {
		if err := os.WriteFile(filepath.Join(dir, "index.ts"), []byte(code), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const app, uuid = "/acme/sandbox", `[\da-f]{8}-[\da-f-]{27}`
	send("POST", "/management/orgs", `{"organization":"acme","username":"dana","email":"dana@example.org","password":"s3same-open"}`, "", 200, "")
	send("POST", app+"/users", `{"username":"ana","email":"ana@example.org"}`, "", 200, "")
	send("POST", app+"/items", `[{"name":"lamp","price":20,"stock":9},{"name":"desk","price":90,"stock":0}]`, "", 200, "")

	writeIndex("export * from './shop'\nexport const = 1\n")
	cli(false, `index\.ts:2:`, "deploy", dir)
	writeIndex("export * from './shop'\n\nthrow new Error('at load')\n")
	cli(false, `at load.*index\.ts:3:`, "deploy", dir)
	writeIndex("export * from './shop'\nexport * from './background'\n")
	cli(true, `Deployment 1 .*checkReview.*dropCarts.*inStock.*order.*sendReceipt.*stripe`, "deploy", dir)

	const oneLamp = `{"item":"lamp","count":1}`
	cli(true, `^\[\s*"lamp"\s*\]`, "call", "inStock")
	order := cli(true, uuid, "call", "order", oneLamp, "--as", "ana")
	cli(false, `sold_out.*Not enough in stock`, "call", "order", `{"item":"desk","count":1}`, "--as", "ana")
	cli(false, `count`, "call", "order", `{"item":"lamp","count":0}`, "--as", "ana")
	cli(false, `user "bo" not found`, "call", "order", oneLamp, "--as", "bo")
	cli(false, `TypeError.*shop\.ts:7:`, "call", "order", oneLamp) // An administrator has no ctx.user.
	cli(true, `order failed.*shop\.ts:7:`, "logs", "--function", "order")
	send("GET", app+"/items/lamp", "", "", 200, `"stock":8`)

	send("POST", app+"/reviews", `{"text":" good "}`, "", 200, `"text":"good"`)
	send("POST", app+"/reviews", `{"stars":1}`, "", 400, `"reason":"empty"`)

	cli(true, `^$`, "secrets", "set", "STRIPE")
	cli(true, `^STRIPE\n$`, "secrets", "list")
	event, now := `{"data":{"object":{"metadata":{"order":"`+order+`"}}}}`, time.Now().Unix()
	mac := hmac.New(sha256.New, []byte("whsec"))
	fmt.Fprintf(mac, "%d.%s", now, event)
	signature := fmt.Sprintf("t=%d,v1=%x", now, mac.Sum(nil))
	send("POST", app+"/_functions/stripe", event+" ", signature, 400, "")
	send("GET", app+"/orders/"+order, "", "", 200, `"paid":false`)
	send("POST", app+"/_functions/stripe", event, signature, 204, "")
	waittest.Until(t, "the receipt appears in the log", func() bool {
		out, _ := run("", "logs", "--function", "_email")
		return strings.Contains(out, "To: ana@example.org") && strings.Contains(out, "Subject: Order 1")
	})

	send("POST", app+"/carts", `{"name":"recent"}`, "", 200, "")
	cli(true, `^null\n$`, "call", "dropCarts")
	send("GET", app+"/carts/recent", "", "", 200, "")
	cli(true, `dropCarts +waiting`, "calls")

	cli(true, `^$`, "secrets", "delete", "STRIPE")
	cli(true, `Removed`, "undeploy")
	cli(false, `no callable function`, "call", "inStock")
	send("POST", app+"/reviews", `{"stars":1}`, "", 200, `"stars":1`)
}
