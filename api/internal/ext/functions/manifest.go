package functions

import (
	"context"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/ext/functions/cron"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxRoles is the maximum number of roles in the option allow.
const maxRoles = 100

var (
	validName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_]{0,127}$`)

	kindNames = []string{
		entity.FunctionQuery: "query", entity.FunctionMutation: "mutation", entity.FunctionAction: "action",
		entity.FunctionEndpoint: "endpoint", entity.FunctionBefore: "before", entity.FunctionAfter: "after", entity.FunctionMigration: "migration",
	}
	kindOptions = map[entity.FunctionKind][]string{
		entity.FunctionQuery:     {"allow", "args"},
		entity.FunctionMutation:  {"allow", "args", "cron"},
		entity.FunctionAction:    {"allow", "args", "cron"},
		entity.FunctionEndpoint:  {"allow", "path"},
		entity.FunctionBefore:    {"collection"},
		entity.FunctionAfter:     {"collection"},
		entity.FunctionMigration: {"collection", "rename", "remove", "set"},
	}
)

// maxExportsBytes is the maximum size of the JSON that describes the exports of a bundle.
const maxExportsBytes = 2 * entity.MaxManifest

// export is a definition as the guest reports it.
type export struct {
	Name    string                     `json:"name"`
	Kind    string                     `json:"kind"`
	Options map[string]json.RawMessage `json:"options"`
	// Declarative reports that a migration has no handler.
	Declarative bool `json:"declarative"`
}

// parseManifest validates the exports that a bundle reported.
func (s *Service) parseManifest(ctx context.Context, text string, renames entity.Renames) (m entity.Manifest, err error) {
	if len(text) > maxExportsBytes {
		return m, invalid("the definitions of a bundle's functions must be at most %d bytes long", maxExportsBytes)
	}
	var exports []export
	if err := json.Unmarshal([]byte(text), &exports); err != nil {
		return m, invalid("the bundle has an invalid list of functions")
	}
	if len(exports) == 0 || len(exports) > entity.MaxFunctions {
		return m, invalid("a bundle must export 1 to %d functions (got %d)", entity.MaxFunctions, len(exports))
	}
	for i := range exports {
		f, err := s.parseExport(ctx, &exports[i], renames)
		if problem := fault.ClientError(err); problem != nil {
			return m, invalid("function %.128q: %s", exports[i].Name, problem.Message)
		} else if err != nil {
			return m, err
		}
		for j := range m.Functions {
			switch other := &m.Functions[j]; {
			case other.Name == f.Name:
				return m, invalid("function %q is exported twice", f.Name)
			case f.Collection != "" && !isMigration(&f) && other.Collection == f.Collection && other.Kind == f.Kind:
				return m, invalid("collection %s can have only one %q function (got %s and %s)", f.Collection, kindNames[f.Kind], other.Name, f.Name)
			}
		}
		m.Functions = append(m.Functions, f)
	}
	return m, checkPaths(&m)
}

func (s *Service) parseExport(ctx context.Context, e *export, renames entity.Renames) (f entity.Function, err error) {
	kind := slices.Index(kindNames, e.Kind)
	switch {
	case !validName.MatchString(e.Name) || e.Name == "default":
		return f, invalid("must be a named export of up to %d letters, digits and underscores that starts with a letter", entity.MaxFunctionName)
	case kind < 1:
		return f, invalid("unknown kind %.40q", e.Kind)
	}
	f.Name, f.Kind = e.Name, entity.FunctionKind(kind)
	for _, option := range slices.Sorted(maps.Keys(e.Options)) {
		switch value := e.Options[option]; {
		case !slices.Contains(kindOptions[f.Kind], option):
			err = invalid("unknown option %.40q; %s accepts %s", option, e.Kind, strings.Join(kindOptions[f.Kind], ", "))
		case option == "allow":
			f.Allow, f.Roles, err = parseAllow(value)
		case option == "path":
			f.Paths, err = parsePaths(value)
		case option == "args":
			f.Args, err = s.parseArgs(ctx, value)
		case option == "cron":
			if json.Unmarshal(value, &f.Cron) != nil {
				return f, invalid("cron must be a string")
			}
			err = s.checkCron(f.Cron)
		}
		if err != nil {
			return f, err
		}
	}
	if slices.Contains(kindOptions[f.Kind], "collection") {
		f.Collection, err = s.parseCollection(f.Kind, e.Options["collection"], renames)
		if err != nil {
			return f, err
		}
	}
	if isMigration(&f) {
		f.Args, err = s.parseEdits(f.Collection, renames, e)
	}
	return f, err
}

func parseAllow(value []byte) (entity.Allow, []string, error) {
	var roles []string
	switch {
	case string(value) == `"anyone"`:
		return entity.AllowAnyone, nil, nil
	case string(value) == `"users"`:
		return entity.AllowUsers, nil, nil
	case json.Unmarshal(value, &roles) == nil && len(roles) > 0 && len(roles) <= maxRoles &&
		!slices.ContainsFunc(roles, func(role string) bool { return strings.TrimSpace(role) == "" || len(role) > 256 }):
		return entity.AllowRoles, roles, nil
	}
	return 0, nil, invalid("allow must be 'anyone', 'users' or an array of 1 to %d role names (got %.100s)", maxRoles, value)
}

func (s *Service) parseArgs(ctx context.Context, value []byte) (string, error) {
	if jsontext.First(value) != '{' {
		return "", invalid("args must be a JSON Schema object")
	}
	text, err := s.parts.Validator.ParseSchema(ctx, &schema.Type{}, value)
	if err != nil {
		return "", err
	}
	return *text, nil
}

// parseCollection returns the canonical name of the collection that a function declares.
func (s *Service) parseCollection(kind entity.FunctionKind, value []byte, renames entity.Renames) (string, error) {
	var name string
	if json.Unmarshal(value, &name) != nil {
		if kind == entity.FunctionMigration {
			return "", invalid("the option collection must be the name of a collection")
		}
		return "", invalid("the first argument must be the name of a collection")
	}
	typ, err := s.parts.Data.Type(name, renames)
	switch {
	case err != nil:
		return "", err
	case kind == entity.FunctionBefore && !schema.IsData(typ.Collection, renames) && typ.Grantee != schema.User:
		return "", invalid("built-in collection %s cannot have a hook%s", typ.Collection, typ.RenameHint())
	case kind == entity.FunctionMigration && !schema.IsData(typ.Collection, renames) && typ.Grantee != schema.User:
		return "", invalid("built-in collection %s cannot have a migration%s", typ.Collection, typ.RenameHint())
	case !entities.HasStoredForm(typ):
		return "", invalid("collection %s has no change feed, so it cannot have a trigger%s", typ.Collection, typ.RenameHint())
	}
	return typ.Collection, nil
}

// checkCron validates the schedule of a new deployment.
func (s *Service) checkCron(text string) error {
	schedule, err := cron.Parse(text)
	if err != nil {
		return invalid("invalid cron %.100q: %v", text, err)
	}
	if schedule.Ambiguous {
		return invalid("cron %q is ambiguous, because Linux and release 0.2 combine its day fields differently; "+
			"start it with CRON_TZ=UTC for the rule of Linux, or replace * with a range such as 1-31/2 to run when either field matches", text)
	}
	if _, ok := schedule.Next(time.Now()); !ok {
		return invalid("cron %q never occurs; check its days and months", text)
	}
	return nil
}

// nextCron returns the first time of a schedule after the given time, in Unix milliseconds.
func nextCron(text string, after int64) (int64, error) {
	schedule, err := cron.Parse(text)
	if err != nil {
		return 0, invalid("invalid cron %.100q: %v", text, err)
	}
	next, ok := schedule.Next(time.UnixMilli(after))
	if !ok {
		return 0, invalid("cron %q never occurs", text)
	}
	return next.UnixMilli(), nil
}

// Function is the JSON form of a manifest entry.
type Function struct {
	Name       string          `json:"name"`
	Kind       string          `json:"kind"`
	Allow      any             `json:"allow,omitempty" doc:"class of callers, or a list of roles"`
	Paths      []string        `json:"paths,omitempty" doc:"paths of an endpoint on the application's site"`
	Args       json.RawMessage `json:"args,omitempty" doc:"JSON Schema of the arguments, or the changes of a declarative migration"`
	Collection string          `json:"collection,omitempty"`
	Cron       string          `json:"cron,omitempty"`
}

// Describe returns the JSON form of a manifest.
func Describe(m *entity.Manifest) []Function {
	list := make([]Function, len(m.Functions))
	for i := range m.Functions {
		f := &m.Functions[i]
		allow := map[entity.Allow]any{entity.AllowAnyone: "anyone", entity.AllowUsers: "users", entity.AllowRoles: f.Roles}[f.Allow]
		list[i] = Function{Name: f.Name, Kind: kindNames[f.Kind], Allow: allow, Paths: f.Paths, Args: json.RawMessage(f.Args), Collection: f.Collection, Cron: f.Cron}
	}
	return list
}
