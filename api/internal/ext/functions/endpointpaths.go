package functions

import (
	"context"
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Limits on the option path.
const (
	maxPaths     = 20
	maxPathBytes = 256
)

// validPath matches a literal path with an optional "!" at the start and "/*" at the end.
var validPath = regexp.MustCompile(`^!?(/[^/*?#%{:\pC][^/*?#%{\pC]*)*(/\*?)?$`)

// challengePath matches the paths with which a tenant could obtain a certificate for its host name.
var challengePath = regexp.MustCompile(`(?i)^/\.well-known/+(acme-challenge|pki-validation)/`)

// parsePaths parses the option path of an endpoint.
func parsePaths(value []byte) ([]string, error) {
	paths := make([]string, 1)
	isDecoded := json.Unmarshal(value, &paths[0]) == nil || json.Unmarshal(value, &paths) == nil
	if !isDecoded || len(paths) > maxPaths || !slices.ContainsFunc(paths, isInclusion) {
		return nil, invalid("path must be a string that starts with a slash, or an array of up to %d patterns that has such a string", maxPaths)
	}
	for i, p := range paths {
		if challengePath.MatchString(p) {
			return nil, invalid("path %.100q is reserved for certificate authorities", p)
		}
		if len(p) > maxPathBytes || !strings.Contains(p, "/") || !validPath.MatchString(p) {
			return nil, invalid("invalid path %.100q: must have the form /feed.xml, /api/* or !/assets/*, at most %d bytes, and no parameters or percent-encoding", p, maxPathBytes)
		}
		paths[i] = norm.NFC.String(p)
	}
	return paths, nil
}

func isInclusion(pattern string) bool { return strings.HasPrefix(pattern, "/") }

// checkPaths returns an error if two endpoints have the same path.
func checkPaths(m *entity.Manifest) error {
	owners := map[string]string{}
	for i := range m.Functions {
		f := &m.Functions[i]
		for _, p := range f.Paths {
			if other := owners[p]; other != "" && isInclusion(p) {
				return invalid("path %q can have only one endpoint (got %s and %s)", p, other, f.Name)
			}
			owners[p] = f.Name
		}
	}
	return nil
}

// matchRank returns 0 if the patterns do not select a decoded path, and otherwise a number that is
// higher for a more specific match.
func matchRank(patterns []string, path string) (rank int) {
	for _, p := range patterns {
		prefix, wildcard := strings.CutSuffix(strings.TrimPrefix(p, "!"), "/*")
		switch rest, ok := strings.CutPrefix(path, prefix); {
		case !ok || (rest != "" && (!wildcard || rest[0] != '/')):
		case !isInclusion(p):
			return 0
		case wildcard:
			rank = max(rank, len(prefix)+1)
		default:
			rank = len(prefix) + 2
		}
	}
	return rank
}

// EndpointAt returns the name of the endpoint that serves a decoded, normalized path on the site of
// an application, or "" if there is none.
func (s *Service) EndpointAt(ctx context.Context, app *wire.Application, path string) (name string, _ error) {
	var m *entity.Manifest
	err := cluster.Read(ctx, s.parts.Cluster, app.Number, func(v *storage.View) (err error) {
		m, err = s.programs.manifest(v, app)
		return err
	})
	if err != nil {
		return "", err
	}
	if challengePath.MatchString(path) {
		return "", nil
	}
	best := 0
	for i := range m.Functions {
		f := &m.Functions[i]
		if rank := matchRank(f.Paths, path); rank > best {
			name, best = f.Name, rank
		}
	}
	return name, nil
}
