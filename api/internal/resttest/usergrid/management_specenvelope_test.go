package usergrid_test

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// TestExamplesOfEnvelopes checks the envelope, that is, the top-level JSON fields, of successful
// responses and error responses. The section numbers in this test refer to the envelope
// specification.
func TestExamplesOfEnvelopes(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	acme := &w.Acme
	const rest, persistence = "org.apache.usergrid.rest.exceptions.", "org.apache.usergrid.persistence.exceptions."
	made := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/books", Token: acme.Owner, Body: apitest.Object{"name": "dune"}})
	id := made.Str("entities", 0, "uuid")
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/books", Token: acme.Owner, Body: apitest.Object{"name": "emma"}})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/books", Token: acme.Owner, Body: apitest.Object{"name": "ivanhoe"}})
	book := "action=get application=" + acme.AppID + " params path=/books uri=" + w.URL + "/acme/shop/books entities.0.type=book entities.0.metadata.path=/books/" + id + " timestamp duration organization=acme applicationName=shop"
	everywhere := "error timestamp duration error_description"
	runExamples(w, []specExample{
		// Section 1 of the envelope specification: the accepted forms of a path.
		{"GET", "/ACME/Shop/Books/dune/", acme.Owner, nil, "200", book + " !count !cursor"},
		{"GET", "/orgs/acme/shop/books/dune", acme.Owner, nil, "200", book},
		{"GET", "/organizations/acme/shop/books/dune", acme.Owner, nil, "200", book},
		{"GET", "/o/acme/shop/books/dune", acme.Owner, nil, "200", book},
		{"GET", "/acme/apps/shop/books/dune", acme.Owner, nil, "200", book},
		{"GET", "/acme/applications/shop/books/dune", acme.Owner, nil, "200", book},
		{"GET", "/acme/a/shop/books/dune", acme.Owner, nil, "200", book},
		{"GET", "/" + acme.ID + "/" + acme.AppID + "/books/dune", acme.Owner, nil, "200", book},
		{"GET", "/apps/" + acme.AppID + "/books/dune", acme.Owner, nil, "200", book},
		{"GET", "/applications/" + acme.AppID + "/books/dune", acme.Owner, nil, "200", book},
		{"GET", "/" + acme.AppID + "/books/dune", acme.Owner, nil, "200", book},
		{"POST", "/management/orgs", "", apitest.Object{"organization": "System", "email": "x@example.org"}, resttest.IllegalArgument, ""},
		{"POST", "/management/orgs", "", apitest.Object{"organization": "testproperties", "email": "x@example.org"}, resttest.IllegalArgument, ""},
		{"POST", "/acme/shop/books", acme.Owner, apitest.Object{"name": "config.json"}, "200", ""},
		{"GET", "/acme/shop/books/config.json", acme.Owner, nil, "200", "entities.0.name=config.json"},
		{"DELETE", "/acme/shop/books/config.json", acme.Owner, nil, "200", ""},
		{"PATCH", "/acme/shop/books/dune", acme.Owner, apitest.Object{}, "405 not_allowed", ""},
		// Section 2 of the envelope specification: the fields of a successful response.
		{"GET", "/acme/shop/books?limit=2", acme.Owner, nil, "200", "params.limit.0=2 count=2 cursor entities.1 !entities.2 !list !data"},
		{"GET", "/acme/shop/books?limit=1000", acme.Owner, nil, "200", "count=3 !cursor"},
		{"GET", "/acme/shop/nothings", acme.Owner, nil, "200", "entities !entities.0"},
		{"PUT", "/acme/shop/books/dune", acme.Owner, apitest.Object{"x": 1}, "200", "action=put entities.0.x=1 !count path=/books"},
		{"POST", "/acme/shop/roles/guest/permissions", acme.Owner, apitest.Object{"permission": "get:/books/**"}, "200", "action=post params uri=" + w.URL + "/acme/shop entities !entities.0 data.0=get:/books/** data.3 !path"},
		{"GET", "/acme/shop/books?ql=select+name&limit=1", acme.Owner, nil, "200", "list.0 count=1 entities.0"},
		{"GET", "/acme/shop/books?client_id=&token=t&username=u&password=p&fb_access_token=f&fq_access_token=f&ping_access_token=p&Client_Credentials=c&a=b&a=c", acme.Owner, nil, "200", "params.a.0=b params.a.1=c !params.token !params.username !params.password !params.fb_access_token !params.fq_access_token !params.ping_access_token !params.Client_Credentials !params.client_id"},
		// Section 4 of the envelope specification: error cases that no other test covers.
		{"GET", "/acme/nope/books", "", nil, "404 organization_application_not_found", everywhere + " exception=" + rest + "OrganizationApplicationNotFoundException !status"},
		{"GET", "/nope/nope/books", acme.Owner, nil, "404 organization_application_not_found", ""},
		{"GET", "/acme/nope", "BADTOKEN", nil, "401 auth_bad_access_token", everywhere},
		{"GET", "/management/orgs/nope", w.Super, nil, resttest.ManagementError, everywhere + " exception=org.apache.usergrid.management.exceptions.ManagementException"},
		{"GET", "/management/users/nope", w.Super, nil, resttest.ManagementError, "error_description=Could_not_find_user_for_username:_nope"},
		{"GET", "/management/orgs/acme/apps/nope", acme.Owner, nil, resttest.EntityNotFound, "exception=" + persistence + "EntityNotFoundException"},
		{"GET", "/acme/shop/users/nope", acme.Owner, nil, resttest.ResourceNotFound, "exception=org.apache.usergrid.services.exceptions.ServiceResourceNotFoundException"},
		{"GET", "/acme/shop/books/nope", acme.Owner, nil, resttest.EntityNotFound, ""},
		{"DELETE", "/acme/shop/books/nope", acme.Owner, nil, resttest.ResourceNotFound, ""},
		{"GET", "/management/nope", acme.Owner, nil, "404 not_found", "exception=javax.ws.rs.NotFoundException"},
		{"GET", "/acme", acme.Owner, nil, "405 not_allowed", "exception=javax.ws.rs.NotAllowedException"},
		{"DELETE", "/acme/shop/books", acme.Owner, nil, "405 unsupported_service_operation", "exception=org.apache.usergrid.services.exceptions.UnsupportedServiceOperationException"},
		{"DELETE", "/acme/shop", acme.Owner, nil, "405 unsupported_rest_operation", "exception=" + rest + "UnsupportedRestOperationException"},
		{"GET", "/management/externaltoken", "", nil, "501 not_implemented", "exception=org.apache.commons.lang.NotImplementedException"},
		{"POST", "/acme/shop/books", acme.Owner, apitest.Object{"name": "DUNE"}, duplicate, "exception=" + persistence + "DuplicateUniquePropertyExistsException"},
		{"POST", "/management/orgs/acme/apps", acme.Owner, apitest.Object{"name": "shop"}, "409 application_already_exists", "exception=" + persistence + "ApplicationAlreadyExistsException"},
		{"POST", "/acme/shop/users", acme.Owner, apitest.Object{}, "400 required_property_not_found", "exception=" + persistence + "RequiredPropertyNotFoundException"},
		{"POST", "/acme/shop/books", acme.Owner, "{\"a\":", "400 json_parse", "exception=com.fasterxml.jackson.core.JsonParseException"},
		{"PUT", "/acme/shop/books/dune", acme.Owner, "[]", "400 json_mapping", ""},
		{"GET", "/acme/shop/books?ql=select+*+where+", acme.Owner, nil, "400 query_parse", "exception=org.apache.usergrid.persistence.index.exceptions.QueryParseException"},
		{"GET", "/acme/shop/books?ql=a+%3D+%23", acme.Owner, nil, "400 query_token", "exception=org.apache.usergrid.persistence.index.exceptions.QueryTokenException"},
		{"GET", "/acme/shop/books?callback=a%28b", acme.Owner, nil, resttest.IllegalArgument, ""},
		// Section 7.1 of the envelope specification: form-encoded request bodies.
		{"POST", "/acme/shop/token?grant_type=password", "", apitest.Form("username", "lee", "password", "pw4lee"), "200", "access_token"},
		// Section 8 of the envelope specification: the status endpoints.
		{"GET", "/status", "", nil, "200", "timestamp duration status.started status.uptime status.version status.cassandraAvailable=true status.cassandraStatus=GREEN status.managementAppIndexStatus=GREEN"},
		{"GET", "/status/heap", w.Super, nil, "200", "status.used status.free status.allocated status.max"},
		{"GET", "/status/queue", "", nil, "200", "status.provider=LOCAL status.depth=0"},
		{"GET", "/lb-status", "", nil, "200", ""},
		{"GET", "/acme/shop/status", "", nil, "200", ""},
		{"GET", "/acme/nope/status", "", nil, "404 organization_application_not_found", ""},
		{"GET", "/testproperties", "", nil, "405 not_allowed", ""},
		{"POST", "/testproperties", "", apitest.Object{"a": 1}, "405 not_allowed", ""},
	})
	if a := w.Request(apitest.Call{Path: "/"}); a.Status != 307 || !strings.HasSuffix(a.Header.Get("Location"), "/status") {
		t.Errorf("%d %v", a.Status, a.Header)
	}
	// Sections 4.1 and 7.3 of the envelope specification: JSONP responses.
	wrapped := regexp.MustCompile(`(?s)^f\(\{.*\}\)$`)
	for _, path := range []string{"/acme/shop/books/dune?callback=f", "/acme/shop/books/nope?callback=f", "/management/token?callback=f", "/nope/nope?callback=f"} {
		if a := w.Request(apitest.Call{Path: path, Token: acme.Owner}); a.Status != 200 && path != "/management/token?callback=f" || !wrapped.MatchString(a.Text) || a.Header.Get("Content-Type") != "application/javascript" {
			t.Errorf("%s: %d %s %s", path, a.Status, a.Header.Get("Content-Type"), a.Text)
		}
	}
	// Sections 7.1 and 7.2 of the envelope specification: the Content-Type and Accept headers do
	// not affect the result.
	for _, kind := range []string{resttest.FormType, "text/plain", "application/json; charset=iso-8859-1", "application/vnd.x+json"} {
		a := w.Request(apitest.Call{Method: "POST", Path: "/acme/shop/notes", Token: acme.Owner, Type: kind, Body: ` {"name":""}`, Header: map[string]string{"Accept": "text/html"}})
		if a.Status != 200 || a.Header.Get("Content-Type") != "application/json" {
			t.Errorf("%s: %d %s", kind, a.Status, a.Text)
		}
	}
	w.Rejected("415 not_supported", apitest.Call{Method: "POST", Path: "/acme/shop/notes", Token: acme.Owner, Type: "text/plain", Body: "hello"})
	// Section 6 of the envelope specification: CORS headers.
	preflight := apitest.Call{Method: http.MethodOptions, Path: "/nope/nope/books", Token: "BADTOKEN", Header: map[string]string{
		"Origin": "https://portal.example.org", "Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "authorization"}}
	a := w.Request(preflight)
	for name, want := range map[string]string{
		"Access-Control-Allow-Origin": "https://portal.example.org", "Access-Control-Allow-Credentials": "true", "Access-Control-Allow-Methods": "PUT", "Access-Control-Allow-Headers": "authorization",
	} {
		if a.Status != 200 || a.Text != "" || a.Header.Get(name) != want {
			t.Errorf("%d %q %s: %s", a.Status, a.Text, name, a.Header.Get(name))
		}
	}
	for _, c := range []struct{ origin, referer, allowed, credentials string }{
		{"https://a.example", "", "https://a.example", "true"}, {"", "https://b.example/page?x", "https://b.example", "true"}, {"", "", "*", ""}, {"null", "", "*", ""},
	} {
		header := map[string]string{}
		if c.origin != "" {
			header["Origin"] = c.origin
		}
		if c.referer != "" {
			header["Referer"] = c.referer
		}
		for _, path := range []string{"/acme/shop/books", "/management/token", "/nope/nope"} {
			if a := w.Request(apitest.Call{Path: path, Header: header}); a.Header.Get("Access-Control-Allow-Origin") != c.allowed || a.Header.Get("Access-Control-Allow-Credentials") != c.credentials {
				t.Errorf("%s from %q, %q: %v", path, c.origin, c.referer, a.Header)
			}
		}
	}
	// Section 2.4 of the envelope specification: responses under /management omit the fields that
	// identify an application.
	runExamples(w, []specExample{{"PUT", "/management/orgs/acme/users/otherowner", acme.Owner, nil, "200", "action=add_user_to_organization status=ok data.user.username=otherowner timestamp duration !application !params !organization !entities"}})
}
