package main

import (
	"context"
	"os"
	"os/exec"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestSiteIsBuiltForItsTarget(t *testing.T) {
	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip("needs a POSIX shell")
	}
	f := newDeployFixture(t)
	f.writeSchema("{}", "site: {dir: public, build: 'echo $TRELLIS_URL/$TRELLIS_ORG/$TRELLIS_APP$TRELLIS_TOKEN > public/index.html'}")
	isBuilt := func() bool {
		page, _ := os.ReadFile("public/index.html")
		return string(page) == os.Getenv("TRELLIS_URL")+"/acme/sandbox\n"
	}
	const earlierBuild = "https://api.example.org/acme/production"
	f.write("public/index.html", earlierBuild)
	f.expect(`Release 1 .*ok$`, "deploy")
	if !isBuilt() {
		t.Error("the build did not receive exactly the server, the organization and the application")
	}

	f.write("public/index.html", earlierBuild)
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan string)
	go func() { done <- f.run(ctx, "deploy", "--watch") }()
	defer func() {
		stop()
		<-done
	}()
	waittest.Until(t, "--watch replaces the build for another environment", isBuilt)
}
