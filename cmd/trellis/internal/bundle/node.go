package bundle

import (
	"bytes"
	"embed"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/evanw/esbuild/pkg/api"
)

// polyfills implements the built-in modules of Node.js. A module is a CommonJS file in the
// directory node, or in node/generated if "make polyfills" takes it unchanged from an npm package.
//
//go:embed node
var polyfills embed.FS

const (
	builtinNamespace  = "node"     // a module under its public name
	polyfillNamespace = "polyfill" // a file in polyfills
	globalsFile       = "polyfill:globals.js"
	globalMarker      = "__uses_" // prefix of the conditions in globalsFile
	noExports         = "{}"      // implementation of a module whose functions all throw
)

var nodeGlobals = []string{"Buffer", "process", "global", "setImmediate", "clearImmediate"}

// buildWithNodeGlobals builds a bundle that defines the globals of Node.js that its code uses. The
// first build finds them by replacing each use with a marker. If there are any, it builds again.
// Letting esbuild turn the uses into imports would reject code that assigns to such a global.
func buildWithNodeGlobals(options api.BuildOptions) api.BuildResult {
	probe := options
	probe.Define = maps.Clone(options.Define)
	for _, name := range nodeGlobals {
		for _, object := range []string{"", "global.", "globalThis."} {
			probe.Define[object+name] = globalMarker + name
		}
	}
	result := api.Build(probe)
	for _, name := range nodeGlobals {
		isUsed := slices.ContainsFunc(result.OutputFiles, func(file api.OutputFile) bool {
			return strings.HasSuffix(file.Path, ".js") && bytes.Contains(file.Contents, []byte(globalMarker+name))
		})
		options.Define[globalMarker+name] = strconv.FormatBool(isUsed)
		if isUsed {
			options.Inject = []string{globalsFile}
		}
	}
	if options.Inject == nil {
		return result
	}
	return api.Build(options)
}

// setUpNodeModules resolves the built-in modules of Node.js, with or without the prefix "node:".
func setUpNodeModules(build api.PluginBuild) {
	var builtins map[string]json.RawMessage
	table, _ := polyfills.ReadFile("node/generated/exports.json") // The file is embedded.
	build.OnStart(func() (api.OnStartResult, error) {
		return api.OnStartResult{}, json.Unmarshal(table, &builtins)
	})
	build.OnResolve(api.OnResolveOptions{Filter: `^` + globalsFile + `$`}, func(api.OnResolveArgs) (api.OnResolveResult, error) {
		return api.OnResolveResult{Path: "globals.js", Namespace: polyfillNamespace}, nil
	})
	for _, namespace := range []string{builtinNamespace, polyfillNamespace} {
		build.OnResolve(api.OnResolveOptions{Filter: `^\./`, Namespace: namespace}, func(args api.OnResolveArgs) (api.OnResolveResult, error) {
			return api.OnResolveResult{Path: path.Clean(args.Path), Namespace: polyfillNamespace}, nil
		})
	}
	build.OnResolve(api.OnResolveOptions{Filter: `^(node:)?[a-z][a-z0-9_/]*$`}, func(args api.OnResolveArgs) (api.OnResolveResult, error) {
		name, hasPrefix := strings.CutPrefix(args.Path, "node:")
		// Packages use a dynamic import to test whether a module works, so it must fail when it runs.
		isStub := implementation(name) == noExports || name == "fs" || name == "dns" // These two have only aliases.
		if hasPrefix && args.Kind == api.ResolveJSDynamicImport && isStub {
			return api.OnResolveResult{External: true}, nil
		}
		if builtins[name] == nil {
			return api.OnResolveResult{}, nil
		}
		if !hasPrefix && (args.PluginData != nil || isRemapped(build, args)) {
			return api.OnResolveResult{}, nil
		}
		return api.OnResolveResult{Path: name, Namespace: builtinNamespace}, nil
	})
	build.OnLoad(api.OnLoadOptions{Filter: `.`, Namespace: builtinNamespace}, func(args api.OnLoadArgs) (api.OnLoadResult, error) {
		code := fmt.Sprintf("module.exports = require('./complete.js')(%q, %s, %s)", args.Path, implementation(args.Path), builtins[args.Path])
		return api.OnLoadResult{Contents: &code}, nil
	})
	build.OnLoad(api.OnLoadOptions{Filter: `.`, Namespace: polyfillNamespace}, func(args api.OnLoadArgs) (api.OnLoadResult, error) {
		data, err := polyfills.ReadFile("node/" + args.Path)
		code := string(data)
		return api.OnLoadResult{Contents: &code}, err
	})
}

// isRemapped reports whether the importer has its own replacement for a built-in module, as in the
// field "browser" of its package.json. As in Node.js, a package with the module's name is ignored.
func isRemapped(build api.PluginBuild, args api.OnResolveArgs) bool {
	// PluginData makes the plugin skip this request.
	result := build.Resolve(args.Path, api.ResolveOptions{Importer: args.Importer, ResolveDir: args.ResolveDir, Kind: args.Kind, PluginData: true})
	return len(result.Errors) == 0 && !strings.Contains(filepath.ToSlash(result.Path), "/node_modules/"+args.Path+"/")
}

// implementation returns a JavaScript expression for the working exports of a built-in module.
func implementation(name string) string {
	for _, dir := range []string{"", "generated/"} {
		file := dir + strings.ReplaceAll(name, "/", "-") + ".js"
		if _, err := fs.Stat(polyfills, "node/"+file); err == nil {
			return fmt.Sprintf("require('./%s')", file)
		}
	}
	return noExports
}

var environmentVariable = regexp.MustCompile(`\bprocess\.env\.(\w+)`)

// environmentWarnings reports the environment variables that a source file reads. process.env must
// exist for packages, so such a read would otherwise yield undefined without an error.
func environmentWarnings(dir, name string) []string {
	var warnings []string
	source, _ := os.ReadFile(filepath.Join(dir, name)) // A file that was just deleted needs no warning.
	for _, match := range environmentVariable.FindAllSubmatch(source, -1) {
		if string(match[1]) != "NODE_ENV" {
			warnings = append(warnings, fmt.Sprintf("%s: %s is undefined in functions; use ctx.secrets.%s", name, match[0], match[1]))
		}
	}
	return warnings
}
