package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/trellisdb/trellis/api/server"
)

const (
	projectFileName  = "trellis.yaml"
	localSecretsFile = ".env.local"

	// localEnvironment is the name of the default environment. Unless the project file specifies
	// otherwise, it is the application localOrg/localApp.
	localEnvironment = "local"
	localOrg         = "acme"
	localApp         = "demo"
)

// projectKeys lists the top-level keys of a project file that are not application settings.
var projectKeys = []string{"environments", "secrets", "functions", "site"}

var (
	errNoProject    = errors.New(`no trellis.yaml in this directory or its parents; run "trellis init" to create a project`)
	errServerConfig = errors.New("file contains server settings, which are not allowed in a project")
)

// project is a directory with a project file. The exported fields hold the [projectKeys].
type project struct {
	dir string

	Environments map[string]environment
	Secrets      []string // names of the secrets that a deployment requires
	Functions    string
	Site         struct{ Dir, Build string }
}

// environment is an application to which a project is deployed.
type environment struct{ URL, Org, App string }

// findProject loads the project that contains the working directory. It returns nil if there is
// none. It skips a server's configuration file, which often has the same name.
func findProject() (*project, error) {
	var child fs.FileInfo
	for dir := "."; ; dir = filepath.Join(dir, "..") {
		// Stop below a shared directory such as /tmp, in which any user could create the file.
		info, err := os.Stat(dir)
		if err != nil || child != nil && (os.SameFile(info, child) || info.Mode()&fs.ModeSticky != 0) {
			return nil, nil
		}
		if p, err := loadProject(dir); !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errServerConfig) {
			return p, err
		}
		child = info
	}
}

// loadProject reads the project keys of the project file in dir.
func loadProject(dir string) (*project, error) {
	text, err := os.ReadFile(filepath.Join(dir, projectFileName))
	if err != nil {
		return nil, err
	}
	return parseProject(dir, text)
}

func parseProject(dir string, text []byte) (*project, error) {
	p := &project{dir: dir, Environments: map[string]environment{}}
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, explainYAMLError(p.file(), text, err)
	}
	if len(document.Content) == 0 {
		return p, nil
	}
	root := document.Content[0]
	// Only a project has a version. Skipping it because of one wrong key would hide the mistake.
	hasVersion := slices.ContainsFunc(root.Content, func(n *yaml.Node) bool { return n.Value == "version" })
	for i := 0; i+1 < len(root.Content); i += 2 {
		// Both kinds of file have the key "functions", which is a Boolean for a server.
		key := root.Content[i].Value
		if !hasVersion && serveSettings.Lookup(key) != nil && (key != "functions" || root.Content[i+1].ShortTag() == "!!bool") {
			return nil, fmt.Errorf("%s: %w", p.file(), errServerConfig)
		}
	}
	if err := p.eachKey(root, "the file", p.parseKey); err != nil {
		return nil, err
	}
	return p, nil
}

func (p *project) errorAt(n *yaml.Node, format string, args ...any) error {
	return fmt.Errorf("%s:%d: %s", p.file(), n.Line, escapeLine(fmt.Sprintf(format, args...)))
}

// eachKey calls visit for each entry of the mapping n, which error messages call name.
func (p *project) eachKey(n *yaml.Node, name string, visit func(key string, value *yaml.Node) error) error {
	if n.Kind != yaml.MappingNode && n.ShortTag() != "!!null" {
		return p.errorAt(n, "%s must be a mapping of keys to values", name)
	}
	seen := map[string]bool{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := n.Content[i], n.Content[i+1]
		if seen[key.Value] {
			return p.errorAt(key, "key %.100q must appear only once", key.Value)
		}
		seen[key.Value] = true
		if err := visit(key.Value, cmp.Or(value.Alias, value)); err != nil {
			return err
		}
	}
	return nil
}

// parseStrings stores the values of the mapping n in fields, and rejects other keys.
func (p *project) parseStrings(n *yaml.Node, name string, fields map[string]*string) error {
	return p.eachKey(n, name, func(key string, value *yaml.Node) error {
		switch {
		case fields[key] == nil:
			return p.errorAt(value, "%s: unknown key %.100q; must be one of: %s", name, key, strings.Join(slices.Sorted(maps.Keys(fields)), ", "))
		case value.Decode(fields[key]) != nil || *fields[key] == "" || envReference.MatchString(*fields[key]):
			return p.errorAt(value, "%s.%s must be a non-empty string without ${env:NAME}", name, key)
		}
		return nil
	})
}

func (p *project) parseKey(key string, n *yaml.Node) error {
	switch key {
	case "environments":
		return p.eachKey(n, key, p.parseEnvironment)
	case "secrets":
		if n.Decode(&p.Secrets) != nil || slices.ContainsFunc(p.Secrets, func(name string) bool { return !functionSecretName.MatchString(name) }) {
			return p.errorAt(n, "secrets must be a list of names, such as [STRIPE_KEY], without values")
		}
	case "functions":
		if n.Decode(&p.Functions) != nil || !filepath.IsLocal(p.Functions) {
			return p.errorAt(n, "functions must be the relative path of a directory inside the project")
		}
	case "site":
		if err := p.parseStrings(n, key, map[string]*string{"dir": &p.Site.Dir, "build": &p.Site.Build}); err != nil {
			return err
		}
		if !filepath.IsLocal(p.Site.Dir) || filepath.Clean(p.Site.Dir) == "." {
			return p.errorAt(n, "site.dir must be the relative path of a subdirectory of the project")
		}
	}
	return nil
}

func (p *project) parseEnvironment(name string, n *yaml.Node) error {
	var e environment
	path := "environments." + name
	switch err := p.parseStrings(n, path, map[string]*string{"url": &e.URL, "org": &e.Org, "app": &e.App}); {
	case err != nil:
		return err
	case name != localEnvironment && (e.URL == "" || e.Org == "" || e.App == ""):
		return p.errorAt(n, "%s must have the keys url, org and app", path)
	case e.URL != "" && (server.CheckHTTPURL(e.URL) != nil || strings.ContainsFunc(e.URL, func(r rune) bool { return r == '@' || r <= ' ' || r > '~' })):
		return p.errorAt(n, "%s.url must have the form https://HOST[:PORT][/PATH], in ASCII", path)
	case name == localEnvironment && e.URL != "" && !isLoopbackURL(e.URL):
		return p.errorAt(n, "%s.url must be a loopback address such as http://127.0.0.1:8080; use another environment for a remote server", path)
	case strings.Contains(e.Org+e.App, "/") || e.Org == ".." || e.App == ".." || escapeLine(e.Org+e.App) != e.Org+e.App:
		return p.errorAt(n, "%s: invalid name in org or app", path)
	}
	p.Environments[name] = e
	return nil
}

// isLoopbackURL reports whether text is the root URL of a server on this machine.
func isLoopbackURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Path == "" || u.Path == "/") && server.IsLoopback(net.JoinHostPort(u.Hostname(), "0"))
}

// environment returns the named environment. The URL of the local environment can be empty.
func (p *project) environment(name string) (environment, error) {
	all := map[string]environment{localEnvironment: {}}
	maps.Copy(all, p.Environments)
	e, ok := all[name]
	if !ok {
		return e, fmt.Errorf("unknown environment %q; the environments of %s are: %s", name, p.file(), escapeLine(strings.Join(slices.Sorted(maps.Keys(all)), ", ")))
	}
	return environment{e.URL, cmp.Or(e.Org, localOrg), cmp.Or(e.App, localApp)}, nil
}

// isShared reports whether another user of this machine could have created the project's files.
func (p *project) isShared() bool {
	info, err := os.Stat(p.dir)
	return err != nil || isWritableByOthers(info)
}

// path returns the path of a file in the project.
func (p *project) path(elem ...string) string { return filepath.Join(p.dir, filepath.Join(elem...)) }

// file returns the path of the project file.
func (p *project) file() string { return p.path(projectFileName) }

// functionsDir returns the directory of the functions, or "" if the project has none.
func (p *project) functionsDir() string {
	dir := p.path(cmp.Or(p.Functions, "functions"))
	if _, err := os.Stat(dir); p.Functions == "" && errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	return dir
}

// siteDir returns the directory of the built site, or "" if the project has none.
func (p *project) siteDir() string {
	if p.Site.Dir == "" {
		return ""
	}
	return p.path(p.Site.Dir)
}

// settings reads the application settings of the project file. If local is true, the local secrets
// supply the variables that the process's environment lacks.
func (p *project) settings(local bool) (*configFile, error) {
	var secrets map[string]string
	text, err := os.ReadFile(p.file())
	if err == nil && local {
		secrets, err = p.localSecrets()
	}
	if err != nil {
		return nil, err
	}
	return parseConfigFile(p.file(), text, func(name string) (value string, ok bool) {
		if value, ok = os.LookupEnv(name); !ok {
			value, ok = secrets[name]
		}
		return value, ok
	})
}

// localSecrets returns the secrets of the local environment. Their file need not exist.
func (p *project) localSecrets() (map[string]string, error) {
	text, err := os.ReadFile(p.path(localSecretsFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return parseSecrets(p.path(localSecretsFile), string(text))
}

// parseSecrets parses lines of the form NAME=value. Its errors never quote the text.
func parseSecrets(file, text string) (map[string]string, error) {
	secrets := map[string]string{}
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		name, value, ok := strings.Cut(strings.TrimPrefix(line, "export "), "=")
		name, value = strings.TrimSpace(name), strings.TrimSpace(value)
		var err error
		switch {
		case strings.HasPrefix(value, `"`):
			value, err = strconv.Unquote(value)
		case strings.HasPrefix(value, "'"):
			value, ok = strings.CutSuffix(value[1:], "'")
		default:
			value, _, _ = strings.Cut(value, " #")
			value = strings.TrimSpace(value)
		}
		if !ok || err != nil || !functionSecretName.MatchString(name) {
			return nil, fmt.Errorf(`%s:%d: line must have the form NAME=value or NAME="value"`, file, i+1)
		}
		secrets[name] = value
	}
	return secrets, nil
}
