//go:build e2e

package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// guideSetup is a shell script that creates the organization used in the quickstart and sets TOKEN
// to its administrator's access token.
const guideSetup = `curl -sf -o /dev/null http://localhost:8080/management/orgs \
  -d '{"organization":"acme","username":"dana","name":"Dana Roe","email":"dana@example.org","password":"s3same-open"}'
TOKEN=$(curl -s http://localhost:8080/management/token -d '{"grant_type":"password","username":"dana","password":"s3same-open"}' |
  sed 's/.*"access_token":"\([^"]*\)".*/\1/')`

// serverVariables matches an HTML comment that sets environment variables for a documentation
// page's test server, such as <!-- server: TRELLIS_MAIL_SPOOL={dir} -->. The placeholder {dir} is
// the directory in which the page's commands run.
var serverVariables = regexp.MustCompile(`<!-- server: (.*) -->`)

// TestGuideExamples runs the console examples of each documentation page against a new server.
func TestGuideExamples(t *testing.T) {
	t.Parallel()
	testedElsewhere := []string{diskFullRunbook, overloadRunbook, "README.md", "docs/tutorials/quickstart.md", "docs/guides/migration.md", "docs/guides/functions-testing.md"}
	pages := 0
	for _, page := range repositoryFiles(t, ".md") {
		steps := parseSteps(t, page, "")
		if len(steps) == 0 || slices.Contains(testedElsewhere, page) {
			continue
		}
		pages++
		t.Run(strings.TrimSuffix(filepath.Base(page), ".md"), func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(filepath.Join(repositoryRoot, page))
			if err != nil {
				t.Fatal(err)
			}
			dir, environment := t.TempDir(), []string{"TRELLIS_SUPERUSER_PASSWORD=correct-horse", "TRELLIS_PARTITIONS=1"}
			for _, m := range serverVariables.FindAllStringSubmatch(string(text), -1) {
				environment = append(environment, strings.Fields(strings.ReplaceAll(m[1], "{dir}", dir))...)
			}
			url := startServer(t, t.TempDir(), environment...)
			runSteps(t, append([]step{{command: guideSetup}}, steps...), url, dir,
				"PATH="+binDir+":"+os.Getenv("PATH"), "TRELLIS_URL="+url, "TRELLIS_SUPERUSER_PASSWORD=correct-horse")
		})
	}
	if pages < 10 {
		t.Errorf("only %d pages have examples", pages)
	}
}
