//go:build e2e

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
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

// setupGuide creates the project in which the other guides run.
const setupGuide = "docs/guides/setup.md"

// agentsPage is the AGENTS.md of a new project. It runs like a guide, but cannot link to one.
const agentsPage = "cmd/trellis/internal/app/starter-agents.md"

// These patterns implement the conventions that docs/contributing/guides.md describes.
var (
	setupGuideLink = regexp.MustCompile(`[(/]setup\.md[)#]`)
	// guideBlock matches a hidden command, or a code block with its directive and its language.
	guideBlock = regexp.MustCompile("(?m)^<!-- test: run (.*) -->|^(?:<!-- test: (skip|no-deploy).*-->\n+)?```(\\w*)\n((?s:.*?))^```")
	fileHeader = regexp.MustCompile(`^// ([\w./-]+\.\w+)\n`)
)

// guidePages lists the pages that have examples: those that can share one project, those that need
// their own project, and those that use no project.
func guidePages(t *testing.T) (shared, standalone, plain []string) {
	testedElsewhere := []string{
		diskFullRunbook, overloadRunbook, setupGuide, "README.md", "docs/tutorials/quickstart.md", "docs/guides/migration.md",
	}
	for _, page := range repositoryFiles(t, ".md") {
		text := readRepositoryFile(t, page)
		switch {
		case slices.Contains(testedElsewhere, page) || !strings.Contains(text, "```"):
		case !setupGuideLink.MatchString(text) && page != agentsPage:
			if len(parseSteps(t, page, "")) > 0 {
				plain = append(plain, page)
			}
		case serverVariables.MatchString(text) || strings.Contains(text, "<!-- test: standalone"):
			standalone = append(standalone, page)
		default:
			shared = append(shared, page)
		}
	}
	if len(shared) < 10 {
		t.Errorf("only %d pages link to %s", len(shared), setupGuide)
	}
	return shared, standalone, plain
}

func pageName(page string) string { return strings.TrimSuffix(filepath.Base(page), ".md") }

// pageEnvironment returns the environment variables for a page's server.
func pageEnvironment(t *testing.T, page, dir string) []string {
	environment := []string{"TRELLIS_PARTITIONS=1"}
	for _, m := range serverVariables.FindAllStringSubmatch(readRepositoryFile(t, page), -1) {
		environment = append(environment, strings.Fields(strings.ReplaceAll(m[1], "{dir}", dir))...)
	}
	return environment
}

// TestGuideExamples runs the examples of every documentation page. The guides share one project, as
// they do for a reader who follows them in sequence.
func TestGuideExamples(t *testing.T) {
	t.Parallel()
	shared, standalone, plain := guidePages(t)
	t.Run("one-project", func(t *testing.T) {
		t.Parallel()
		project := newGuideProject(t, setupGuide)
		for _, page := range shared {
			t.Run(pageName(page), func(t *testing.T) { project.follow(t, page) })
		}
	})
	followSeparately(t, standalone)
	for _, page := range plain {
		t.Run(pageName(page), func(t *testing.T) {
			t.Parallel()
			dir, password := t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD=correct-horse"
			url := startServer(t, t.TempDir(), append(pageEnvironment(t, page, dir), password, "TRELLIS_FUNCTIONS_ORGS=*")...)
			runSteps(t, append([]step{{command: guideSetup}}, parseSteps(t, page, "")...), url, dir,
				"PATH="+binDir+":"+os.Getenv("PATH"), "TRELLIS_URL="+url, "XDG_CONFIG_HOME="+t.TempDir(), password)
		})
	}
}

// TestReadmeProgram runs the README's SDK example in a new project, until it prints its first list.
func TestReadmeProgram(t *testing.T) {
	t.Parallel()
	p := newGuideProject(t, setupGuide)
	steps := slices.DeleteFunc(p.steps(t, "README.md"), func(s step) bool { return !strings.Contains(s.command, "notes.mjs") })
	run := step{command: "exec 3< <(exec node notes.mjs); head -n 1 <&3; kill $!", want: "[ 'Buy milk' ]"}
	runStepsAt(t, append(steps, run), p.url, p.dir, p.env...)
}

// TestGuidesAreIndependent verifies that no guide depends on the results of another guide.
func TestGuidesAreIndependent(t *testing.T) {
	t.Parallel()
	shared, _, _ := guidePages(t)
	followSeparately(t, shared)
}

// TestGuidesWithDev follows the guides while "trellis dev" serves and deploys the project. It omits
// the guides that edit the project file without deploying it.
func TestGuidesWithDev(t *testing.T) {
	t.Parallel()
	t.Run("dev", func(t *testing.T) { // The subtest lets -run select pages as in TestGuideExamples.
		addr := nodetest.FreeAddr(t)
		p := &guideProject{url: "http://" + addr, dir: t.TempDir(), env: readerEnvironment(t)}
		setup := slices.DeleteFunc(p.steps(t, setupGuide), func(s step) bool { return strings.Contains(s.command, "dana") })
		runStepsAt(t, setup[:1], p.url, p.dir, p.env...)
		_, port, _ := strings.Cut(addr, ":")
		cmd := exec.Command(binary, "dev", "--port", port)
		cmd.Dir, cmd.Env = p.dir, append(os.Environ(), p.env...)
		dev := spawn(t, addr, cmd)
		defer func() { _ = dev.stop(syscall.SIGINT) }() // Unlike SIGKILL, this also stops its node.
		waittest.Until(t, "the project is deployed", func() bool { return strings.Contains(dev.out.String(), "Ready") })
		runStepsAt(t, setup[1:], p.url, p.dir, p.env...)
		shared, _, _ := guidePages(t)
		for _, page := range shared {
			if !strings.Contains(readRepositoryFile(t, page), "<!-- test: no-deploy") {
				t.Run(pageName(page), func(t *testing.T) { p.follow(t, page) })
			}
		}
	})
}

// followSeparately runs each page in a new project, on a new server.
func followSeparately(t *testing.T, pages []string) {
	for _, page := range pages {
		t.Run(pageName(page), func(t *testing.T) {
			t.Parallel()
			newGuideProject(t, page).follow(t, page)
		})
	}
}

// A guideProject is a reader's project directory, together with its server.
type guideProject struct {
	url, dir string
	env      []string // additional environment variables of the reader's shell
}

// readerEnvironment returns the variables of a shell that has the trellis command and no login.
func readerEnvironment(t *testing.T) []string {
	return []string{
		"PATH=" + binDir + ":" + os.Getenv("PATH"), "HOME=" + t.TempDir(), "XDG_CONFIG_HOME=",
		"npm_config_audit=false", "npm_config_update_notifier=false",
	}
}

// newGuideProject starts a server with the settings of a page, and follows the quickstart and
// [setupGuide].
func newGuideProject(t *testing.T, page string) *guideProject {
	clone, dir := t.TempDir(), t.TempDir()
	data := filepath.Join(clone, "trellis-data")
	server := launch(t, data, pageEnvironment(t, page, dir)...)
	password, err := os.ReadFile(filepath.Join(data, "superuser-password"))
	if err != nil {
		t.Fatal(err)
	}
	url := startValidatingProxy(t, server.url)
	p := &guideProject{url: url, dir: dir, env: append(readerEnvironment(t),
		"TRELLIS_URL="+url, "SUPERUSER_PASSWORD="+strings.TrimSpace(string(password)))}
	runStepsAt(t, parseSteps(t, "docs/tutorials/quickstart.md", "Create an organization"), url, clone)
	if err := server.stop(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	addr := strings.TrimPrefix(server.url, "http://")
	spawn(t, addr, serveCommand(pageEnvironment(t, page, dir), "--data-dir", data, "--http-addr", addr,
		"--functions-base-url", url)).awaitServing()
	runStepsAt(t, append([]step{{command: "PASSWORD=$SUPERUSER_PASSWORD"}}, p.steps(t, setupGuide)...), url, dir, p.env...)
	return p
}

// follow runs the examples of a page in a new shell and a new playground.
func (p *guideProject) follow(t *testing.T, page string) {
	runStepsAt(t, append([]step{{command: "TOKEN=$(trellis token)"}}, p.steps(t, page)...), p.url, p.dir, p.env...)
}

// steps converts the code blocks of a page into shell commands.
func (p *guideProject) steps(t *testing.T, page string) (steps []step) {
	// To keep all steps in order, the shell requests those that are implemented in Go.
	mux := http.NewServeMux()
	callbacks := httptest.NewServer(mux)
	t.Cleanup(callbacks.Close)
	addCallback := func(run func() error) {
		path := fmt.Sprint("/", len(steps))
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
			if err := run(); err != nil {
				fmt.Fprint(w, err)
			}
		})
		steps = append(steps, step{command: "curl -sSf " + callbacks.URL + path + " || exit"})
	}
	paste := p.playground(t)
	for _, m := range guideBlock.FindAllStringSubmatch(readRepositoryFile(t, page), -1) {
		hidden, directive, language, code := m[1], m[2], m[3], m[4]
		switch file := fileHeader.FindStringSubmatch(code); {
		case directive == "skip":
		case hidden != "":
			steps = append(steps, step{command: "{ " + hidden + "\n} || exit", want: "…"})
		case file != nil:
			steps = append(steps, step{command: fmt.Sprintf("mkdir -p %s; cat > %s <<'EOF'\n%sEOF", filepath.Dir(file[1]), file[1], code)})
		case strings.HasPrefix(code, "# trellis.yaml\n"):
			addCallback(func() error { return p.addSettings(strings.ReplaceAll(code, documentURL, p.url)) })
			if directive != "no-deploy" {
				steps = append(steps, step{command: "trellis deploy --yes --allow-widening || exit", want: "…"})
			}
		case language == "js":
			addCallback(func() error { return paste(strings.ReplaceAll(code, documentURL, p.url)) })
		case language == "console":
			for _, s := range parseTranscript(code) {
				mayFail := strings.Contains(s.command, "2>&1") || strings.HasPrefix(s.command, "trellis diff")
				if strings.Contains(s.command, "trellis ") && !mayFail {
					s.command += "\n[ $? = 0 ] || exit"
				}
				steps = append(steps, s)
			}
		}
	}
	return steps
}

// playground returns a function that pastes code into the prompt of playground.mjs and checks the
// results. Its first call starts Node.js, which runs until the test ends.
func (p *guideProject) playground(t *testing.T) func(code string) error {
	driver, err := filepath.Abs("testdata/paste.mjs")
	if err != nil {
		t.Fatal(err)
	}
	var errOut syncBuffer
	cmd := exec.CommandContext(t.Context(), "node", "--import", driver, "playground.mjs")
	cmd.Dir, cmd.Env, cmd.Stderr = p.dir, append(os.Environ(), p.env...), &errOut
	in, _ := cmd.StdinPipe() // Start also fails if a pipe cannot be created.
	out, _ := cmd.StdoutPipe()
	t.Cleanup(func() { _ = cmd.Wait() }) // The process has been killed, or was never started.
	start, results := sync.OnceValue(cmd.Start), json.NewDecoder(out)
	return func(code string) error {
		var failures string
		if err := errors.Join(start(), json.NewEncoder(in).Encode(code), results.Decode(&failures)); err != nil {
			return fmt.Errorf("playground: %w\n%s", err, errOut.String())
		}
		if failures != "" {
			return errors.New(failures + errOut.String())
		}
		return nil
	}
}

// addSettings merges an excerpt into the project file.
func (p *guideProject) addSettings(excerpt string) error {
	name := filepath.Join(p.dir, "trellis.yaml")
	var settings, added map[string]any
	text, err := os.ReadFile(name)
	if err = errors.Join(err, yaml.Unmarshal(text, &settings), yaml.Unmarshal([]byte(excerpt), &added)); err != nil {
		return err
	}
	mergeSettings(settings, added)
	text, err = yaml.Marshal(settings)
	return errors.Join(err, os.WriteFile(name, text, 0o600))
}

// mergeSettings merges maps and the list of secrets, replaces other values, and deletes the keys
// whose new value is null.
func mergeSettings(settings, added map[string]any) {
	for key, value := range added {
		oldMap, _ := settings[key].(map[string]any)
		oldList, _ := settings[key].([]any)
		if newMap, ok := value.(map[string]any); ok && oldMap != nil {
			mergeSettings(oldMap, newMap)
		} else if newList, ok := value.([]any); ok && key == "secrets" {
			settings[key] = slices.Concat(oldList, newList)
		} else if value == nil {
			delete(settings, key)
		} else {
			settings[key] = value
		}
	}
}
