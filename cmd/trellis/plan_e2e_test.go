//go:build e2e

package main

import (
	"context"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/storage/waittest"
)

const helloFunction = "import { query } from 'trellis'\nexport const hello = query({ allow: ['editor'] }, () => 1)\n"

func TestProjectIsValidatedBeforeFirstChange(t *testing.T) {
	f := newDeployFixture(t)
	const more = "secrets: [STRIPE]\nsite: {dir: public, build: 'test -z $TRELLIS_TOKEN && echo $PUBLIC_TRELLIS_APP > public/index.html'}"
	f.writeSchema("{type: thing}", more)
	f.write("functions/index.ts", helloFunction+"throw new Error('at load')")
	f.expect(`failed: build the site`, "deploy")
	f.write("public/_headers", "A: b")
	f.expect(`failed: missing secrets: STRIPE.*at load`, "deploy")
	f.request(200, "PUT", deployedApp+"/functions/secrets/STRIPE", `{"value":"x"}`)
	f.write("functions/index.ts", helloFunction)
	f.expect(`failed: trellis.yaml:5:`, "deploy")
	f.writeSchema("{type: object}", more)
	f.expect(`failed: .*_headers:1`, "deploy")
	f.write("public/_headers", "")
	f.expect(`\+ collections.listings.*role "editor".*\+ functions.hello: query\n~ site: 2 added.*Deployment 1 .*Release 1 .*ok$`, "deploy")
	f.expect(`^(warning: [^\n]*\n)*acme/sandbox is up to date\nok$`, "deploy")
	f.expect(`^Deployment 1 `, "deploy", "functions")
	f.expect(`^Release 1 `, "deploy", "public", "--site")

	f.write("functions/index.ts", strings.Replace(helloFunction, "['editor']", "'anyone'", 1))
	f.expect(`~ functions.hello.allow: \["editor"\] -> "anyone"\nfailed`, "diff")
	f.request(200, "POST", f.App+"/carts", `{}`)
	f.write("functions/index.ts", "import { before } from 'trellis'\nexport const check = before('carts', () => {})")
	f.expect(`failed: function check uses the collection carts`, "deploy", "--prune", "--yes")
}

func TestProjectIsDeployedOnSave(t *testing.T) {
	f := newDeployFixture(t)
	f.writeSchema("{type: object}", "")
	f.write("functions/index.ts", "export * from '../shared'")
	f.write("shared.ts", helloFunction)
	ctx, cancel := context.WithCancel(t.Context())
	output := make(chan string)
	go func() { output <- f.run(ctx, "deploy", "--watch") }()
	defer func() { cancel(); t.Log(<-output) }()
	await := func(path, want string) {
		waittest.Until(t, want+" is deployed", func() bool {
			a, _ := f.Do("GET", deployedApp+path, f.Admin, "")
			return strings.Contains(a.Body, want)
		})
	}
	await("/functions", "hello")
	f.write("shared.ts", "export const a = ;")
	time.Sleep(2 * watchInterval) // Give the build a chance to fail.
	f.write("shared.ts", strings.Replace(helloFunction, "hello", "goodbye", 1))
	await("/functions", "goodbye")
	f.writeSchema("{required: [title]}", "")
	await("/config", "title")
}

var countedEntities = flag.Int("counted", 110_000, "number of entities in TestInvalidatedCountIsExact")

func TestInvalidatedCountIsExact(t *testing.T) {
	f := newDeployFixture(t)
	const more = "    fields: none\n  offers: {schema: %s}"
	f.writeSchema("{type: object}", fmt.Sprintf(more, "null"))
	f.expect(`ok$`, "deploy")
	f.request(200, "POST", f.App+"/offers", `{"price":1}`)
	for range *countedEntities / 1000 {
		f.request(200, "POST", f.App+"/listings", "["+strings.Repeat(`{"price":1},`, 999)+`{"amount":1}]`)
	}
	f.writeSchema("{required: [amount]}", fmt.Sprintf(more, "{required: [amount]}"))
	start := time.Now()
	f.expect(fmt.Sprintf(`listings: %d of %d entities.*offers: 1 of 1 .*not confirmed`, *countedEntities/1000*999, *countedEntities), "deploy")
	t.Log("counted in", time.Since(start))
	f.request(409, "PUT", deployedApp+"/config", `{"version":1,"access":"open","collections":{"listings":{"fields":"none","schema":{"minProperties":1}}}}`)
	f.writeSchema("{minProperties: 1}", fmt.Sprintf(more, "null"))
	f.expect(`^[^!]*ok$`, "deploy")
}
