// Package bundle compiles a directory of TypeScript or JavaScript functions into the single ES
// module that a server accepts as a deployment. It also provides the type declarations of the
// "trellis" module.
package bundle

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/evanw/esbuild/pkg/api"
)

// The server's size limits for a deployment, in bytes.
const (
	maxCodeBytes      = 4 << 20
	maxSourceMapBytes = 5 << 20
)

// Bundle is a compiled directory. Its JSON encoding is the body of a deployment request.
type Bundle struct {
	Code      string   `json:"code"`
	SourceMap string   `json:"sourceMap"` // file names are relative to the directory
	Warnings  []string `json:"-"`
	Inputs    []string `json:"-"` // paths of the source files, except those of npm packages
}

// foreignInput matches the inputs of a build that are not the project's own files.
var foreignInput = regexp.MustCompile(`node_modules/|^(` + builtinNamespace + `|` + polyfillNamespace + `|\(disabled\)):`)

// Build bundles index.ts or index.js in dir with everything that it imports, except "trellis".
// Errors in the source start with the file, line and column.
func Build(dir string) (*Bundle, error) {
	options, err := buildOptions(dir)
	if err != nil {
		return nil, err
	}
	result := buildWithNodeGlobals(options)
	b, err := fromResult(&result)
	if err != nil {
		return nil, err
	}
	var metafile struct{ Inputs map[string]struct{} }
	err = json.Unmarshal([]byte(result.Metafile), &metafile)
	for name := range metafile.Inputs {
		if !foreignInput.MatchString(name) {
			b.Inputs = append(b.Inputs, filepath.Join(options.AbsWorkingDir, name))
			b.Warnings = append(b.Warnings, environmentWarnings(options.AbsWorkingDir, name)...)
		}
	}
	return b, err
}

// entryPoint returns the name of the main file in dir.
func entryPoint(dir string) (string, error) {
	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		return "", fmt.Errorf("%s is a file; pass the directory that contains index.ts or index.js, such as %s", dir, filepath.Dir(dir))
	}
	var found []string
	for _, name := range []string{"index.ts", "index.js"} {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			found = append(found, name)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}
	if len(found) != 1 {
		return "", fmt.Errorf("%s must be a directory that contains either index.ts or index.js, but not both", dir)
	}
	return found[0], nil
}

func buildOptions(dir string) (api.BuildOptions, error) {
	entry, err := entryPoint(dir)
	if err == nil {
		dir, err = filepath.Abs(dir)
	}
	if err == nil {
		// esbuild resolves links in source paths, which must remain relative to the directory.
		dir, err = filepath.EvalSymlinks(dir)
	}
	return api.BuildOptions{
		AbsWorkingDir: dir,
		EntryPoints:   []string{"./" + entry},
		Outfile:       "trellis-bundle.js", // never written
		Bundle:        true,
		Format:        api.FormatESModule,
		Target:        api.ES2023,
		// The runtime resembles a web worker: it has web APIs, but no DOM and no operating system.
		Platform:   api.PlatformBrowser,
		Conditions: []string{"worker", "module"},
		Define:     map[string]string{"process.env.NODE_ENV": `"production"`},
		// Identifiers are not minified, because they appear in stack traces.
		MinifyWhitespace: true,
		LegalComments:    api.LegalCommentsNone,
		Sourcemap:        api.SourceMapExternal,
		SourcesContent:   api.SourcesContentExclude,
		Metafile:         true,
		LogLevel:         api.LogLevelSilent,
		Plugins: []api.Plugin{{Name: "trellis", Setup: func(build api.PluginBuild) {
			build.OnResolve(api.OnResolveOptions{Filter: `^(trellis$|https?://|//)`}, resolveExternal)
			setUpNodeModules(build)
		}}},
	}, err
}

// resolveExternal leaves imports of "trellis" to the server. It rejects URLs, which esbuild would
// also leave in the bundle.
func resolveExternal(args api.OnResolveArgs) (api.OnResolveResult, error) {
	switch {
	case args.Path != "trellis":
		return api.OnResolveResult{}, fmt.Errorf("cannot import the URL %q; install the package with npm instead", args.Path)
	case args.Kind != api.ResolveJSImportStatement:
		return api.OnResolveResult{}, errors.New(`"trellis" must be loaded with an import statement`)
	}
	return api.OnResolveResult{Path: args.Path, External: true}, nil
}

func fromResult(result *api.BuildResult) (*Bundle, error) {
	if len(result.Errors) > 0 {
		return nil, errors.New(strings.Join(formatMessages(result.Errors), "\n"))
	}
	b := &Bundle{Warnings: formatMessages(result.Warnings)}
	for _, file := range result.OutputFiles {
		switch {
		case strings.HasSuffix(file.Path, ".js"):
			b.Code = string(file.Contents)
		case strings.HasSuffix(file.Path, ".js.map"):
			b.SourceMap = string(file.Contents)
		default:
			return nil, errors.New("functions cannot import CSS; they can import only JavaScript, TypeScript, JSON and text files")
		}
	}
	name := "bundle"
	size := len(b.Code)
	limit := maxCodeBytes
	if size <= limit {
		name = "source map"
		size = len(b.SourceMap)
		limit = maxSourceMapBytes
	}
	if size > limit {
		lines := strings.Split(strings.TrimSpace(api.AnalyzeMetafile(result.Metafile, api.AnalyzeMetafileOptions{})), "\n")
		return nil, fmt.Errorf("the %s has %d bytes, which exceeds the limit of %d MiB; remove or replace the largest imports:\n%s",
			name, size, limit>>20, strings.Join(lines[1:min(len(lines), 11)], "\n"))
	}
	return b, nil
}

// unresolvedPackage matches esbuild's error for a missing import that is not a file path.
var unresolvedPackage = regexp.MustCompile(`^Could not resolve "[^./]`)

// formatMessages formats each message as "file:line:column: text".
func formatMessages(messages []api.Message) []string {
	var lines []string
	for _, m := range messages {
		text := m.Text
		if unresolvedPackage.MatchString(text) {
			text += ": if it is a package, run npm install to add it to the project"
		}
		if at := m.Location; at != nil {
			// esbuild counts bytes from 0, and editors count characters from 1.
			column := len([]rune(at.LineText[:min(at.Column, len(at.LineText))])) + 1
			text = fmt.Sprintf("%s:%d:%d: %s", at.File, at.Line, column, text)
		}
		lines = append(lines, text)
	}
	return lines
}
