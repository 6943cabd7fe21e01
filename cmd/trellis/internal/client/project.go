package client

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/sirupsen/logrus"
	"go.yaml.in/yaml/v3"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
	"github.com/trellisdb/trellis/internal/textfile"
)

const (
	// ProjectFileName is the name of the file that makes a directory a project.
	ProjectFileName = "trellis.yaml"
	// LocalSecretsFile is the file in a project that holds the secrets of the local environment.
	LocalSecretsFile = ".env.local"
	// DevDir is the directory in a project in which "trellis dev" stores its data.
	DevDir = ".trellis"
	// DevServerFile is the file in DevDir through which other commands find the running server.
	DevServerFile = "server.json"

	// LocalEnvironment is the name of the default environment. Unless the project file specifies
	// otherwise, it is the application localOrg/localApp.
	LocalEnvironment = "local"
	localOrg         = "acme"
	localApp         = "demo"
)

// ProjectKeys lists the top-level keys of a project file that are not application settings.
var ProjectKeys = []string{"environments", "secrets", "functions", "site"}

var (
	// ErrNoProject reports that the working directory is not inside a project.
	ErrNoProject = errors.New(`no trellis.yaml in this directory or its parents; run "trellis init" to create a project`)

	errServerConfig = errors.New("file contains server settings, which are not allowed in a project")
)

// Project is a directory with a project file. All fields but Dir hold the [ProjectKeys].
type Project struct {
	Dir string

	Environments map[string]Environment
	Secrets      []string // names of the secrets that a deployment requires
	Functions    string
	Site         struct{ Dir, Build string }
}

// Environment is an application to which a project is deployed.
type Environment struct {
	URL, Org, App string
	Vars          map[string]string // values for ${env:NAME} in the settings
}

// FindProject loads the project that contains the working directory. It returns nil if there is
// none. It skips a server's configuration file, which often has the same name.
func FindProject() (*Project, error) {
	var child fs.FileInfo
	for dir := "."; ; dir = filepath.Join(dir, "..") {
		info, err := os.Stat(dir)
		if err != nil {
			return nil, nil // An inaccessible directory ends the search.
		}
		// Stop below a shared directory such as /tmp, in which any user could create the file.
		isShared := info.Mode()&fs.ModeSticky != 0
		if child != nil && (os.SameFile(info, child) || isShared) {
			return nil, nil
		}
		if p, err := LoadProject(dir); !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errServerConfig) {
			return p, err
		}
		child = info
	}
}

// LoadProject reads the project keys of the project file in dir.
func LoadProject(dir string) (*Project, error) {
	text, err := textfile.Read(filepath.Join(dir, ProjectFileName))
	if err != nil {
		return nil, err
	}
	return parseProject(dir, text)
}

func parseProject(dir string, text []byte) (*Project, error) {
	p := &Project{Dir: dir, Environments: map[string]Environment{}}
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, ExplainYAMLError(p.File(), text, err)
	}
	if len(document.Content) == 0 {
		return p, nil
	}
	root := document.Content[0]
	// Only a project has a version. Skipping it because of one wrong key would hide the mistake.
	hasVersion := slices.ContainsFunc(root.Content, func(n *yaml.Node) bool { return n.Value == "version" })
	for i := 0; i+1 < len(root.Content); i += 2 {
		if !hasVersion && isServerSetting(root.Content[i].Value, root.Content[i+1]) {
			return nil, fmt.Errorf("%s: %w", p.File(), errServerConfig)
		}
	}
	if err := p.eachKey(root, "the file", p.parseKey); err != nil {
		return nil, err
	}
	return p, nil
}

// isServerSetting reports whether a key and its value belong in a server's configuration file.
func isServerSetting(key string, value *yaml.Node) bool {
	if serve.Settings.Lookup(key) == nil {
		return false
	}
	// A project also has the key "functions", but it is a Boolean only for a server.
	return key != "functions" || value.ShortTag() == "!!bool"
}

func (p *Project) errorAt(n *yaml.Node, format string, args ...any) error {
	return fmt.Errorf("%s:%d: %s", p.File(), n.Line, EscapeLine(fmt.Sprintf(format, args...)))
}

// eachKey calls visit for each entry of the mapping n, which error messages call name.
func (p *Project) eachKey(n *yaml.Node, name string, visit func(key string, value *yaml.Node) error) error {
	if n.Kind != yaml.MappingNode && n.ShortTag() != "!!null" {
		return p.errorAt(n, "%s must be a mapping of keys to values", name)
	}
	entries, err := YAMLEntries(p.File(), n)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := visit(e.Key, cmp.Or(e.Value.Alias, e.Value)); err != nil {
			return err
		}
	}
	return nil
}

// parseFields stores the strings of the mapping n in fields, and passes its remaining values to the
// parsers in others. It rejects unknown keys.
func (p *Project) parseFields(n *yaml.Node, name string, fields map[string]*string, others map[string]func(*yaml.Node) error) error {
	return p.eachKey(n, name, func(key string, value *yaml.Node) error {
		switch {
		case others[key] != nil:
			return others[key](value)
		case fields[key] == nil:
			known := slices.AppendSeq(slices.Collect(maps.Keys(fields)), maps.Keys(others))
			slices.Sort(known)
			return p.errorAt(value, "%s: unknown key %.100q; must be one of: %s", name, key, strings.Join(known, ", "))
		case value.Decode(fields[key]) != nil || *fields[key] == "" || EnvReference.MatchString(*fields[key]):
			return p.errorAt(value, "%s.%s must be a non-empty string without ${env:NAME}", name, key)
		}
		return nil
	})
}

func (p *Project) parseKey(key string, n *yaml.Node) error {
	switch key {
	case "environments":
		return p.eachKey(n, key, p.parseEnvironment)
	case "secrets":
		if n.Decode(&p.Secrets) != nil || slices.ContainsFunc(p.Secrets, func(name string) bool { return !SecretName.MatchString(name) }) {
			return p.errorAt(n, "secrets must be a list of names, such as [STRIPE_KEY], without values")
		}
	case "functions":
		if n.Decode(&p.Functions) != nil || !filepath.IsLocal(p.Functions) {
			return p.errorAt(n, "functions must be the relative path of a directory inside the project")
		}
	case "site":
		if err := p.parseFields(n, key, map[string]*string{"dir": &p.Site.Dir, "build": &p.Site.Build}, nil); err != nil {
			return err
		}
		if !filepath.IsLocal(p.Site.Dir) || filepath.Clean(p.Site.Dir) == "." {
			return p.errorAt(n, "site.dir must be the relative path of a subdirectory of the project")
		}
	}
	return nil
}

func (p *Project) parseEnvironment(name string, n *yaml.Node) error {
	var e Environment
	path := "environments." + name
	parseVars := func(vars *yaml.Node) (err error) {
		e.Vars, err = p.parseVars(vars, path+".vars")
		return err
	}
	fields := map[string]*string{"url": &e.URL, "org": &e.Org, "app": &e.App}
	if err := p.parseFields(n, path, fields, map[string]func(*yaml.Node) error{"vars": parseVars}); err != nil {
		return err
	}
	switch {
	case name != LocalEnvironment && (e.URL == "" || e.Org == "" || e.App == ""):
		return p.errorAt(n, "%s must have the keys url, org and app", path)
	case e.URL != "" && (server.CheckHTTPURL(e.URL) != nil || strings.ContainsFunc(e.URL, func(r rune) bool { return r == '@' || r <= ' ' || r > '~' })):
		return p.errorAt(n, "%s.url must have the form https://HOST[:PORT][/PATH], in ASCII", path)
	case name == LocalEnvironment && e.URL != "" && !IsLoopbackURL(e.URL):
		return p.errorAt(n, "%s.url must be a loopback address such as http://127.0.0.1:8080; use another environment for a remote server", path)
	case strings.Contains(e.Org+e.App, "/") || e.Org == ".." || e.App == ".." || EscapeLine(e.Org+e.App) != e.Org+e.App:
		return p.errorAt(n, "%s: invalid name in org or app", path)
	}
	p.Environments[name] = e
	return nil
}

// parseVars parses the variables of an environment. A number or a Boolean keeps its spelling.
func (p *Project) parseVars(n *yaml.Node, path string) (map[string]string, error) {
	vars := map[string]string{}
	return vars, p.eachKey(n, path, func(name string, value *yaml.Node) error {
		switch {
		case !SecretName.MatchString(name):
			return p.errorAt(value, "%s: invalid name %.100q; must have 1 to 64 letters, digits and underscores, and must not start with a digit", path, name)
		case value.Kind != yaml.ScalarNode || value.ShortTag() == "!!null" || EnvReference.MatchString(value.Value):
			return p.errorAt(value, "%s.%s must be a string without ${env:NAME}", path, name)
		}
		vars[name] = value.Value
		return nil
	})
}

// IsLoopbackURL reports whether text is the root URL of a server on this machine.
func IsLoopbackURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Path == "" || u.Path == "/") && server.IsLoopback(net.JoinHostPort(u.Hostname(), "0"))
}

// Environment returns the named environment. The URL of the local environment can be empty.
func (p *Project) Environment(name string) (Environment, error) {
	all := map[string]Environment{LocalEnvironment: {}}
	maps.Copy(all, p.Environments)
	e, ok := all[name]
	if !ok {
		return e, fmt.Errorf("unknown environment %q; the environments of %s are: %s", name, p.File(), EscapeLine(strings.Join(slices.Sorted(maps.Keys(all)), ", ")))
	}
	return Environment{e.URL, cmp.Or(e.Org, localOrg), cmp.Or(e.App, localApp), e.Vars}, nil
}

// isShared reports whether another user of this machine could have created the project's files.
func (p *Project) isShared() bool {
	info, err := os.Stat(p.Dir)
	return err != nil || isWritableByOthers(info)
}

// Path returns the path of a file in the project.
func (p *Project) Path(elem ...string) string { return filepath.Join(p.Dir, filepath.Join(elem...)) }

// File returns the path of the project file.
func (p *Project) File() string { return p.Path(ProjectFileName) }

// FunctionsDir returns the directory of the functions, or "" if the project has none.
func (p *Project) FunctionsDir() string {
	dir := p.Path(cmp.Or(p.Functions, "functions"))
	if _, err := os.Stat(dir); p.Functions == "" && errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	return dir
}

// SiteDir returns the directory of the built site, or "" if the project has none.
func (p *Project) SiteDir() string {
	if p.Site.Dir == "" {
		return ""
	}
	return p.Path(p.Site.Dir)
}

// LocalSecrets returns the secrets of the local environment. Their file need not exist.
func (p *Project) LocalSecrets() (map[string]string, error) {
	text, err := textfile.Read(p.Path(LocalSecretsFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return parseSecrets(p.Path(LocalSecretsFile), string(text))
}

const quoteAdvice = "put a value that contains $ in single quotes"

// dotenvLine matches the line number at the start of an error from package dotenv.
var dotenvLine = regexp.MustCompile(`^line (\d+):`)

// parseSecrets parses a file in the dotenv format. Its errors never quote a value.
func parseSecrets(file, text string) (map[string]string, error) {
	logrus.SetOutput(io.Discard) // Package dotenv logs unset variables, which can be part of a secret.
	text = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text)
	secrets, err := dotenv.ParseWithLookup(strings.NewReader(text), lookUpUnlessOwn)
	if err != nil {
		if line := dotenvLine.FindStringSubmatch(err.Error()); line != nil {
			return nil, fmt.Errorf(`%s:%s: line must have the form NAME=value or NAME="value"`, file, line[1])
		}
		return nil, fmt.Errorf("%s: invalid reference to a variable; %s", file, quoteAdvice)
	}
	// Package dotenv skips a line that has only a word, unless that word names a variable that is set.
	all, _ := dotenv.ParseWithLookup(strings.NewReader(text), func(string) (string, bool) { return "set", true })
	if len(all) > len(secrets) {
		return nil, fmt.Errorf("%s: every value must have a name, as in NAME=value", file)
	}
	if err := checkReferences(file, text); err != nil {
		return nil, err
	}
	return secrets, nil
}

// unsetMarker is the default value that [checkReferences] gives to variables.
const unsetMarker = "\x00unset\x00"

var (
	// plainReference matches $NAME and ${NAME}, which have no default value.
	plainReference = regexp.MustCompile(`(?i)\$(?:([_a-z]\w*)|\{([_a-z]\w*)\})`)
	// literalReference matches a marked reference that was not expanded, because it is quoted or
	// escaped.
	literalReference = regexp.MustCompile(`(?i)\$\{\w+-` + unsetMarker + `\}`)
)

// checkReferences returns an error if a value in a dotenv file refers to an unset variable without
// a default. Package dotenv expands such a reference to "", so checkReferences parses a copy of the
// text in which the default is [unsetMarker].
func checkReferences(file, text string) error {
	marked := plainReference.ReplaceAllString(text, "$${${1}${2}-"+unsetMarker+"}")
	values, err := dotenv.ParseWithLookup(strings.NewReader(marked), lookUpUnlessOwn)
	if err != nil {
		return fmt.Errorf("%s: invalid reference to a variable; %s", file, quoteAdvice)
	}
	maps.DeleteFunc(values, func(_, value string) bool {
		return !strings.Contains(literalReference.ReplaceAllString(value, ""), unsetMarker)
	})
	if len(values) == 0 {
		return nil
	}
	names := strings.Join(slices.Sorted(maps.Keys(values)), ", ")
	return fmt.Errorf("%s: %s: value refers to a variable that is not set; %s", file, EscapeLine(names), quoteAdvice)
}

// lookUpUnlessOwn is like [os.LookupEnv], but hides the variables of Trellis. They include its
// credentials, which a file from an untrusted source could send to a webhook.
func lookUpUnlessOwn(name string) (string, bool) {
	if strings.HasPrefix(strings.ToUpper(name), serve.EnvPrefix) {
		return "", false
	}
	return os.LookupEnv(name)
}

// DevServer returns the URL and a token of the project's running development server. It returns nil
// if there is none, or if p is nil.
func (p *Project) DevServer() *Credential {
	if p == nil {
		return nil
	}
	// The file can be left over from a crash, or come from a cloned repository.
	c, _ := readCredential(p.Path(DevDir, DevServerFile))
	if c == nil || c.PID <= 0 || !IsLoopbackURL(c.URL) {
		return nil
	}
	if !isRunning(c.PID) {
		return nil
	}
	return c
}

// isRunning reports whether a process exists and accepts signals from this one.
func isRunning(pid int) bool {
	process, err := os.FindProcess(pid)
	if err != nil {
		return false
	}
	return process.Signal(syscall.Signal(0)) == nil
}

// SecretName matches the valid names of secrets.
var SecretName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]{0,63}$`)

// EnvReference matches a reference to an environment variable. A second dollar sign escapes it.
var EnvReference = regexp.MustCompile(`\$?\$\{env:([^}]*)\}`)

// unquotedVariable matches an unquoted value with a variable inside YAML's braces or brackets.
var unquotedVariable = regexp.MustCompile(`(?m)^[^#\n]*[^$#][{\[,][^'"#\n]*?(\$\{[\w:.,]+\})`)

// ExplainYAMLError wraps a syntax error in the text of the named file.
func ExplainYAMLError(name string, text []byte, err error) error {
	if m := unquotedVariable.FindSubmatch(text); m != nil && strings.Contains(err.Error(), "expected ','") {
		err = fmt.Errorf("%w; inside { } or [ ], quote a value that contains a variable, as in '%s'", err, m[1])
	}
	const misplacedColon = "mapping values are not allowed"
	if strings.Contains(err.Error(), misplacedColon) {
		// The parser omits the number of the first line.
		problem := strings.Replace(err.Error(), "yaml: "+misplacedColon, "yaml: line 1: "+misplacedColon, 1)
		err = fmt.Errorf(`%s; quote a value that contains ": ", or correct the indentation`, problem)
	}
	return fmt.Errorf("%s: invalid configuration: %w", name, err)
}
