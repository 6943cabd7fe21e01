package bundle

import (
	"bytes"
	_ "embed" // for the declarations
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/trellisdb/trellis/sdk"
)

//go:embed trellis.d.ts
var declarations []byte

// typesPackage is a type package that refers to trellis.d.ts. TypeScript finds it from the import
// alone, so neither an editor nor a front end that imports the functions' types needs a setting.
const typesPackage = "/// <reference path=\"../../../trellis.d.ts\" />\n"

// projectDeclarations extends trellis.d.ts with the collections that a module exports.
const projectDeclarations = `
declare module 'trellis' {
  export interface Project {
    collections: import(%q).Collections
  }
}
`

// WriteTypes writes the declarations of the "trellis" module into dir, which must have an entry
// point. appTypes is empty, or the import path, relative to dir, of the project's generated types.
// WriteTypes does not touch files that are up to date, so that it does not trigger file watchers.
func WriteTypes(dir, appTypes string) error {
	if _, err := entryPoint(dir); err != nil {
		return err
	}
	clientDeclarations, err := sdk.Files.ReadFile("client.d.ts")
	if err != nil {
		return err
	}
	module := declarations
	if appTypes != "" {
		module = fmt.Appendf(slices.Clone(declarations), projectDeclarations, appTypes)
	}
	for name, content := range map[string][]byte{
		"trellis.d.ts":                           module,
		"trellis-client.d.ts":                    clientDeclarations,
		"node_modules/@types/trellis/index.d.ts": []byte(typesPackage),
	} {
		path := filepath.Join(dir, name)
		if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, content) {
			continue
		}
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, content, 0o644); err != nil {
			return err
		}
	}
	return nil
}
