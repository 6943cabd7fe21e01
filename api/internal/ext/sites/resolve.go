package sites

import (
	"cmp"
	"net/http"
	"net/url"
	"regexp"
	"strings"
)

// siteRequest holds the properties of a request that select a site's response.
type siteRequest struct {
	host, path   segmented
	query        string     // as the client sent it
	parameters   url.Values // parsed from query when a rule needs them
	isSecure     bool
	isNavigation bool // whether the client accepts HTML explicitly
}

// querySuffix returns the query string for a Location header with its question mark, or "".
func (r *siteRequest) querySuffix() string {
	if r.query == "" {
		return ""
	}
	return "?" + unsafeInURL.ReplaceAllStringFunc(r.query, url.PathEscape)
}

// resolution describes the response to a [siteRequest].
type resolution struct {
	status   int
	location string // destination of a redirect
	file     *file  // nil for a redirect, and for an error without a page
	headers  http.Header

	isPrevious     bool // whether file belongs to the previous release
	isSubstitute   bool // whether file is a page that is served in place of a missing file
	isImmutable    bool // whether the requested path never has other contents
	variesByAccept bool
}

// hashedDirectory matches the directories that Astro, Next.js and SvelteKit reserve for files that
// never change.
var hashedDirectory = regexp.MustCompile(`^(_astro|_next/static|_app/immutable)/`)

// delimiterEscaper encodes the characters that some generators keep encoded in file names.
var delimiterEscaper = strings.NewReplacer("#", "%23", "?", "%3F")

func (m *manifest) lookup(name string) *file {
	return cmp.Or(m.files[name], m.files[delimiterEscaper.Replace(name)])
}

// find returns the file for a canonical path, or nil. If the file is a page whose own path differs
// by a trailing slash, find also returns that path, because relative links depend on the slash.
func (m *manifest) find(path string) (f *file, moved string) {
	if path == "" {
		return nil, ""
	}
	name := fileNameOf(path)
	if bare, ok := strings.CutSuffix(path, "/"); ok {
		f = m.lookup(name + indexPage)
		if f != nil || bare == "" {
			return f, ""
		}
		return m.lookup(name[:len(name)-1] + ".html"), bare
	}
	f = cmp.Or(m.lookup(name), m.lookup(name+".html"))
	if f != nil {
		return f, ""
	}
	return m.lookup(name + "/" + indexPage), path + "/"
}

// resolve selects the response of the active release m. The previous release may be nil.
func (m *manifest) resolve(r *siteRequest, previous *manifest) (resolution, error) {
	if isReserved(fileNameOf(r.path.text)) {
		return resolution{status: http.StatusNotFound}, nil
	}
	res, err := m.route(r, previous)
	if err != nil {
		return res, err
	}
	if res.file == nil || res.isPrevious {
		return res, nil
	}
	if res.headers, err = m.findHeaders(r); res.isSubstitute {
		dropFileHeaders(res.headers)
	}
	return res, err
}

// route implements resolve, except for the headers of the active release.
func (m *manifest) route(r *siteRequest, previous *manifest) (resolution, error) {
	f, moved := m.find(r.path.text)
	rule, to, err := m.findRedirect(r, f != nil)
	res := resolution{status: http.StatusOK, file: f}
	switch {
	case err != nil:
		return res, err
	case rule == nil && f != nil:
		res.isImmutable = hashedDirectory.MatchString(f.path) && !isPage(f.path)
		if moved != "" && !m.redirectsAway(r, moved) {
			res = resolution{status: http.StatusPermanentRedirect, location: moved + r.querySuffix()}
		}
		return res, nil
	case rule == nil:
		res = m.resolveUnknown(r)
	case !rule.isRewrite():
		res = resolution{status: rule.status, location: to}
	default:
		path, _ := parseRequestPath(to)
		res.status = rule.status
		res.file, _ = m.find(path)
		if res.file == nil {
			res.status, res.file = http.StatusNotFound, m.findNotFoundPage(r)
			if rule.status != http.StatusOK {
				res.status = rule.status
			}
		}
		res.isSubstitute = res.status != http.StatusOK || (rule.isCatchAll() && isPage(res.file.path))
		if !res.isSubstitute {
			return res, nil
		}
	}
	if previous == nil || (rule != nil && !rule.yieldsTo(previous, r, to)) {
		return res, nil
	}
	if old, err := previous.resolve(r, nil); err == nil && old.isAsset() {
		old.isPrevious, old.variesByAccept = true, true
		return old, nil
	}
	return res, nil
}

// yieldsTo reports whether a file of the previous release takes precedence over a rule whose
// destination is to. It does if the rule is a fallback for missing files, or if the previous
// release had the same rule. A new rule that moves or removes the file applies immediately.
func (d *redirect) yieldsTo(previous *manifest, r *siteRequest, to string) bool {
	isFallbackStatus := d.status < http.StatusBadRequest || d.status == http.StatusNotFound
	if d.isCatchAll() && !d.isForced && isFallbackStatus {
		return true
	}
	old, oldTo, _ := previous.findRedirect(r, false) // After an error, old is nil.
	return old != nil && oldTo == to && old.isForced == d.isForced && old.status == d.status
}

// redirectsAway reports whether a forced rule redirects path, so that sending the client there
// could cause a loop.
func (m *manifest) redirectsAway(r *siteRequest, path string) bool {
	next := *r
	next.path = segment(path)
	rule, _, _ := m.findRedirect(&next, true) // The client receives any error after the redirect.
	return rule != nil && !rule.isRewrite()
}

// isAsset reports whether the response is a file that an open page may load. Pages and statements
// about the site are not assets, because their removal must take effect immediately.
func (res *resolution) isAsset() bool {
	if res.status != http.StatusOK || strings.Contains(res.headers.Get("Content-Type"), "html") {
		return false
	}
	name := res.file.path
	return !isPage(name) && !strings.Contains(name, wellKnown) && name != "robots.txt" && name != appleAssociation
}

// resolveUnknown handles a path that matches no file and no rule. A site is a single-page
// application if it has a fallbackPage or has no notFoundPage.
func (m *manifest) resolveUnknown(r *siteRequest) resolution {
	res := resolution{status: http.StatusNotFound, file: m.findNotFoundPage(r), isSubstitute: true}
	fallback := m.files[fallbackPage]
	if fallback == nil && res.file == nil {
		fallback = m.files[indexPage]
	}
	// A path such as /packages/chart.js can be a route or a missing script.
	_, res.variesByAccept = typeOf(r.path.text[1:])
	mayBeRoute := !strings.HasPrefix(r.path.text, "/.") && (r.isNavigation || !res.variesByAccept)
	if fallback != nil && mayBeRoute {
		res.status, res.file = http.StatusOK, fallback
	}
	return res
}

// findNotFoundPage returns the notFoundPage in the nearest directory that has one, or nil.
func (m *manifest) findNotFoundPage(r *siteRequest) *file {
	name := fileNameOf(r.path.text)
	for i := min(len(name), maxPathBytes); i > 0; i-- {
		if name[i-1] == '/' {
			if f := m.files[name[:i]+notFoundPage]; f != nil {
				return f
			}
		}
	}
	return m.files[notFoundPage]
}
