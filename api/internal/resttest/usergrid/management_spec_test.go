package usergrid_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// specExample is a request from the specification, with assertions about its JSON response. The
// assertion "a.b.0=x" requires the value at the path a.b.0 to print as x. The assertion "a.b"
// requires the path to exist, and "!a.b" requires it to be absent.
type specExample struct {
	method, path, token string
	body                any
	want                string // expected status and error code, as formatted by apitest.Result.Error
	assertions          string // assertions, separated by spaces
}

// runExamples runs the examples in order.
func runExamples(w *apitest.World, list []specExample) {
	w.T.Helper()
	for _, e := range list {
		kind := ""
		if text, ok := e.body.(string); ok && text != "" && text[0] != '{' && text[0] != '[' {
			kind = resttest.FormType
		}
		a := w.Request(apitest.Call{Method: e.method, Path: e.path, Token: e.token, Body: e.body, Type: kind})
		if a.Error() != e.want {
			w.T.Errorf("%s %s %v: %s, want %s\n%s", e.method, e.path, e.body, a.Error(), e.want, a.Text)
			continue
		}
		for assertion := range strings.FieldsSeq(e.assertions) {
			if !assertionHolds(a, assertion) {
				w.T.Errorf("%s %s %v: assertion failed: %s\n%s", e.method, e.path, e.body, assertion, a.Text)
			}
		}
	}
}

// assertionHolds reports whether the response satisfies an assertion. An underscore in the expected
// value matches a space.
func assertionHolds(a apitest.Result, assertion string) bool {
	name, value, compared := strings.Cut(assertion, "=")
	absent := strings.HasPrefix(name, "!")
	var path []any
	for step := range strings.SplitSeq(strings.TrimPrefix(name, "!"), ".") {
		if i, err := strconv.Atoi(step); err == nil {
			path = append(path, i)
		} else {
			path = append(path, step)
		}
	}
	switch got := a.Get(path...); {
	case absent:
		return got == nil
	case compared:
		return strings.ReplaceAll(fmt.Sprint(got), " ", "_") == value
	default:
		return got != nil
	}
}

const duplicate = "400 duplicate_unique_property_exists"

// TestExamplesOfManagement sends the requests that admin portals use to manage organizations.
func TestExamplesOfManagement(t *testing.T) {
	t.Parallel()
	w := apitest.NewEmptyWorld(t, t.TempDir(), nil)
	super := w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	runExamples(w, []specExample{
		{"POST", "/management/orgs", "", apitest.Object{"organization": "acme", "username": "dana", "name": "Dana Roe", "email": "dana@example.org", "password": "s3same", "company": "Acme", "deep": apitest.Object{"password": "x", "a": 1}}, "200",
			"action=new_organization status=ok data.owner.applicationId=00000000-0000-0000-0000-000000000001 data.owner.username=dana data.owner.name=Dana_Roe data.owner.email=dana@example.org data.owner.activated=true data.owner.confirmed=true data.owner.disabled=false data.owner.adminUser=true data.owner.properties.company=Acme !data.owner.properties.deep.password data.owner.properties.deep.a=1 data.owner.displayEmailAddress=Dana_Roe_<dana@example.org> data.organization.name=acme data.organization.uuid data.organization.passwordHistorySize=0 data.organization.properties timestamp duration !application !params !entities"},
		{"POST", "/management/organizations", "", "organization=formed&email=formed%40example.org&password=s3same&properties=x", "200", "data.owner.username=formed@example.org data.owner.name=formed@example.org data.owner.displayEmailAddress=formed@example.org_<formed@example.org>"},
		{"POST", "/management/orgs?organization=q&email=q@example.org", "", nil, resttest.IllegalArgument, "!data"},
		{"POST", "/management/orgs?username=querier", "", "organization=byquery&email=q@example.org&password=s3same", "200", "data.owner.username=querier"},
		{"POST", "/management/orgs", "", apitest.Object{"email": "x@example.org"}, resttest.IllegalArgument, "error_description=The_organization_parameter_was_missing"},
		{"POST", "/management/orgs", "", apitest.Object{"organization": "x"}, resttest.IllegalArgument, ""},
		{"POST", "/management/orgs", "", apitest.Object{"organization": "x", "email": "x@example.org", "username": "ME"}, resttest.IllegalArgument, ""},
		{"POST", "/management/orgs", "", apitest.Object{"organization": "x", "email": "x@example.org", "password": "abc"}, "400 error_password_policy_violation", "!exception error_description=The_password_must_have_at_least_4_characters."},
		{"POST", "/management/orgs", "", apitest.Object{"organization": "ACME", "email": "x@example.org", "password": "s3same"}, duplicate, ""},
		{"POST", "/management/orgs", "", apitest.Object{"organization": "x", "username": "DANA", "email": "x@example.org", "password": "s3same"}, duplicate, ""},
		{"POST", "/management/orgs", "", apitest.Object{"organization": "x", "username": "x", "email": "DANA@example.org", "password": "s3same"}, duplicate, ""},
		{"GET", "/management/orgs/x", super, nil, resttest.ManagementError, ""},
		{"POST", "/management/orgs", super, apitest.Object{"organization": "danas", "email": "dana@example.org"}, "200", "data.owner.username=dana"},
		{"POST", "/management/orgs", super, apitest.Object{"organization": "nobodys", "email": "nobody@example.org"}, resttest.IllegalArgument, ""},
		{"POST", "/management/orgs", "", apitest.Object{"organization": "random", "email": "random@example.org", "password": " "}, "200", ""},
		{"DELETE", "/management/orgs", "", nil, "405 not_allowed", ""},
		{"GET", "/management/orgs?limit=2", super, nil, "200", "organizations.0.name organizations.1.uuid organizations.0.applications organizations.0.properties !organizations.2 count=2 cursor !action"},
		{"GET", "/management/orgs?limit=5000", super, nil, "200", "!cursor"},
		{"GET", "/management/orgs", "", nil, "401 unauthorized", "error_description=No_system_access_authorized:_the_request_has_no_access_token"},
	})
	dana := w.Login("dana@example.org", "s3same")
	shop := w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/apps", Token: dana, Body: apitest.Object{"name": "Acme/Shop", "other": 1}})
	for _, assertion := range strings.Fields("action=new_application_for_organization data.acme/shop entities.0.uuid entities.0.type=application entities.0.name=acme/shop entities.0.created entities.0.modified entities.0.organizationName=acme entities.0.applicationName=shop entities.0.metadata.collections.users.title=Users entities.0.metadata.collections.users.count=0 entities.0.metadata.collections.roles.count=3 entities.0.metadata.collections.roles.type=role entities.0.metadata.collections.activities entities.0.metadata.collections.assets entities.0.metadata.collections.devices entities.0.metadata.collections.events entities.0.metadata.collections.folders entities.0.metadata.collections.groups entities.0.metadata.collections.notifications !uri !entities.0.other") {
		if !assertionHolds(shop, assertion) {
			t.Errorf("new application: assertion failed: %s\n%s", assertion, shop.Text)
		}
	}
	shopID := shop.Str("entities", 0, "uuid")
	runExamples(w, []specExample{
		{"GET", "/management/orgs/ACME/", dana, nil, "200", "!action organization.name=acme organization.passwordHistorySize=0 organization.applications.acme/sandbox organization.applications.acme/shop=" + shopID + " organization.users.dana.username=dana organization.users.dana.adminUser=true !organization.users.dana.organizations"},
		{"PUT", "/management/orgs/acme", dana, apitest.Object{"properties": apitest.Object{"plan": "gold", "city": "Oslo"}, "name": "other"}, "200", "action=put params"},
		{"PUT", "/management/orgs/acme", dana, apitest.Object{"properties": apitest.Object{"city": ""}}, "200", "action=put"},
		{"PUT", "/management/orgs/acme", dana, apitest.Object{}, "200", "action=put"},
		{"GET", "/management/orgs/acme", dana, nil, "200", "organization.properties.plan=gold !organization.properties.city organization.name=acme"},
		{"GET", "/management/orgs/acme/activate?token=x", "", nil, resttest.IllegalArgument, "error_description=activation_token_invalid_or_expired"},
		{"GET", "/management/orgs/acme/confirm?token=x", "", nil, resttest.IllegalArgument, ""},
		{"GET", "/management/orgs/acme/reactivate", "", nil, "200", "action=reactivate_organization"},
		{"GET", "/management/orgs/acme/feed", dana, nil, "200", "action=get_organization_feed status=ok entities.0.verb=create entities.0.object.objectType=Application entities.0.object.entityType=application_info entities.0.object.displayName=shop entities.0.object.uuid=" + shopID + " entities.0.actor.displayName=Dana_Roe entities.0.actor.objectType=person entities.0.actor.entityType=user entities.0.category=admin entities.0.published entities.0.metadata.path entities.1.object.objectType=Organization entities.1.object.entityType=group entities.1.object.displayName=acme !entities.2"},
		{"GET", "/management/orgs/acme/credentials", dana, nil, "200", "action=get_organization_client_credentials credentials.client_id credentials.client_secret"},
		{"POST", "/management/orgs/acme/credentials", dana, nil, "200", "action=generate_organization_client_credentials credentials.client_id credentials.client_secret"},
		{"POST", "/management/orgs/credentials", dana, nil, "405 not_allowed", ""},
		{"DELETE", "/management/orgs/acme", dana, nil, "400 illegal_argument", ""},
		{"GET", "/management/orgs/acme/config", super, nil, "200", "action=get_organization_configuration configuration"},
		{"GET", "/management/orgs/acme/config?separate_defaults=true", super, nil, "200", "orgConfiguration defaults !configuration"},
		{"PUT", "/management/orgs/acme/config", super, apitest.Object{"usergrid.rest.default-connection-param": "none"}, "200", "action=put_organization_configuration"},
		{"PUT", "/management/orgs/acme/config", super, apitest.Object{"usergrid.other": "none"}, resttest.IllegalArgument, ""},
		{"GET", "/management/orgs/acme/users", dana, nil, "200", "action=get_organization_users data.0.username=dana !data.1"},
		{"POST", "/management/orgs/acme/users", dana, apitest.Object{"email": "kim@example.org", "password": ""}, "200", "action=create_user status=ok data.user.username=kim@example.org data.user.name=kim@example.org"},
		{"POST", "/management/orgs/acme/users", dana, apitest.Object{"email": "kim@example.org", "name": "ignored"}, "200", "data.user.name=kim@example.org"},
		{"POST", "/management/orgs/acme/users", dana, apitest.Object{"email": "kim@example.org", "invite": false}, duplicate, ""},
		{"POST", "/management/orgs/acme/users", dana, apitest.Object{"name": "x"}, resttest.IllegalArgument, ""},
		{"POST", "/management/users", "", apitest.Object{"username": "lou", "email": "lou@example.org", "password": "lou-s3same", "x": 1}, "200", "action=create_user status=ok data.user.username=lou data.user.properties.x=1"},
		{"GET", "/management/users", "", nil, "405 not_allowed", ""},
		{"POST", "/management/users", "", apitest.Object{"username": "nomail"}, resttest.IllegalArgument, "error_description=email_form_parameter_is_required"},
		{"PUT", "/management/orgs/acme/users/LOU", dana, apitest.Object{"city": "Oslo"}, "200", "action=add_user_to_organization status=ok data.user.username=LOU data.user.invited=true !data.user.email"},
		{"GET", "/management/orgs/acme/users?invited=true", dana, nil, "200", "action=get_organization_users data.0.username=LOU !data.1"},
		{"PUT", "/management/orgs/acme/users/LOU", super, apitest.Object{"city": "Oslo"}, "200", "action=add_user_to_organization status=ok data.user.username=lou !data.user.invited"},
		{"PUT", "/management/orgs/acme/users/lou", dana, apitest.Object{"city": "Oslo"}, "401 unauthorized", "error_description=No_admin_user_access_authorized"},
		{"PUT", "/management/orgs/acme/users/lou", dana, nil, "200", "action=add_user_to_organization"},
		{"PUT", "/management/orgs/acme/users/dana", dana, apitest.Object{"city": "Oslo"}, "200", "action=update_user_info !data"},
		{"PUT", "/management/orgs/acme/users/nobody", dana, nil, resttest.ManagementError, ""},
		{"PUT", "/management/orgs/acme/users/nobody@example.org", dana, nil, resttest.ManagementError, ""},
		{"GET", "/management/orgs/acme/users/lou", dana, nil, "200", "data.organizations.acme !data.token"},
		{"DELETE", "/management/orgs/acme/users/lou@example.org", dana, nil, "200", "action=remove_user_from_organization status=ok data.user.username=lou"},
		{"DELETE", "/management/orgs/acme/users/lou", dana, nil, "200", ""},
		{"DELETE", "/management/orgs/acme/users/nobody", dana, nil, resttest.ManagementError, ""},
		{"DELETE", "/management/orgs/acme/users/kim@example.org", dana, nil, "200", ""},
		{"DELETE", "/management/orgs/acme/users/dana", dana, nil, "400 unable_to_leave_organization", ""},
		{"GET", "/management/users/dana@example.org", dana, nil, "200", "action=get_admin_user status=ok data.token data.uuid data.properties.company=Acme data.properties.city=Oslo data.organizations.acme.uuid data.organizations.acme.applications.acme/sandbox data.organizations.acme.users.dana data.organizations.danas"},
		{"GET", "/management/users/dana?shallow=true", dana, nil, "200", "data.organizations.acme.name=acme !data.organizations.acme.users !data.organizations.acme.applications"},
		{"GET", "/management/users/nobody", super, nil, resttest.ManagementError, ""},
		{"PUT", "/management/users/dana/", dana, apitest.Object{"name": "D", "city": nil}, "200", "action=update_user_info"},
		{"PUT", "/management/users/dana", dana, nil, resttest.IllegalArgument, ""},
		{"PUT", "/management/users/dana", dana, apitest.Object{"username": "me"}, resttest.IllegalArgument, ""},
		{"PUT", "/management/users/dana/password", "", apitest.Object{"oldpassword": "wrong", "newpassword": "next-s3same"}, "400 auth_invalid_username_or_password", ""},
		{"PUT", "/management/users/dana/password", "", apitest.Object{"newpassword": "next-s3same"}, resttest.IllegalArgument, ""},
		{"POST", "/management/users/dana/password", "", apitest.Object{"password": "s3same", "newpassword": "abc"}, "400 error_password_policy_violation", ""},
		{"POST", "/management/users/dana/password", dana, "password=s3same&newpassword=next-s3same", "200", "action=set_user_password"},
		{"PUT", "/management/users/lou/password", super, apitest.Object{"password": "s3same"}, "200", "action=set_user_password"},
		{"PUT", "/management/users/dana/password", dana, apitest.Object{"password": "x-s3same"}, resttest.IllegalArgument, ""},
		{"POST", "/management/users/resetpw", "", apitest.Object{"email": "dana"}, "200", "action=reset_user_password"},
		{"POST", "/management/users/nobody/resetpw", "", apitest.Object{}, "200", "action=reset_user_password"},
		{"GET", "/management/users/dana/activate?token=x", "", nil, resttest.IllegalArgument, ""},
		{"GET", "/management/users/dana/reactivate", "", nil, "200", "action=reactivate_user"},
		{"GET", "/management/users/dana/feed", dana, nil, "200", "action=get_admin_user_feed status=ok entities.0.verb=create"},
		{"GET", "/management/users/dana/orgs", dana, nil, "200", "action=get_user_management data.acme data.danas"},
		{"POST", "/management/users/dana/organizations", dana, apitest.Object{"organization": "third"}, "200", "action=new_organization_for_user data.name=third data.uuid"},
		{"GET", "/third/sandbox", dana, nil, "200", "entities.0.name=third/sandbox"},
		{"POST", "/management/users/dana/organizations", dana, apitest.Object{}, resttest.ManagementError, "error_description=Organization_not_specified."},
		{"PUT", "/management/users/lou/organizations/third", dana, nil, "200", "action=add_user_to_organization data.name=third data.invited=true"},
		{"DELETE", "/management/users/lou/orgs/third", dana, nil, "200", "action=remove_user_from_organization data.name=third"},
		{"DELETE", "/management/users/dana/orgs/third", dana, nil, "400 unable_to_leave_organization", ""},
		{"GET", "/management/orgs/acme/apps", dana, nil, "200", "action=get_organization_application data.acme/sandbox data.acme/shop"},
		{"GET", "/management/orgs/acme/apps?deleted=true", dana, nil, "200", "data !data.acme/shop"},
		{"POST", "/management/orgs/acme/apps", dana, apitest.Object{"name": ""}, resttest.IllegalArgument, ""},
		{"POST", "/management/orgs/acme/apps", dana, apitest.Object{"name": "other/x"}, resttest.IllegalArgument, ""},
		{"POST", "/management/orgs/acme/apps", dana, apitest.Object{"name": "SHOP"}, "409 application_already_exists", ""},
		{"POST", "/management/orgs/acme/apps", dana, apitest.Object{"name": "a b"}, resttest.IllegalArgument, ""},
		{"POST", "/management/orgs/acme/apps", "", apitest.Object{"name": "tokened", "access_token": dana}, "200", "data.acme/tokened"},
		{"GET", "/management/orgs/acme/apps/shop", dana, nil, "200", "action=get application=" + shopID + " params uri entities.0.uuid=" + shopID + " organization=acme applicationName=shop"},
		{"GET", "/management/orgs/acme/apps/nope", dana, nil, resttest.EntityNotFound, ""},
		{"GET", "/management/orgs/third/apps/" + shopID, dana, nil, resttest.EntityNotFound, ""},
		{"DELETE", "/management/orgs/acme/apps/shop", dana, nil, resttest.IllegalArgument, ""},
		{"DELETE", "/management/orgs/acme/apps/shop?confirm_application_identifier=shops", dana, nil, resttest.IllegalArgument, ""},
		{"GET", "/management/orgs/acme/apps/shop/credentials", dana, nil, "200", "action=get_application_client_credentials credentials.client_id"},
		{"POST", "/management/orgs/acme/apps/shop/credentials", dana, nil, "200", "action=generate_application_client_credentials credentials.client_secret"},
		{"GET", "/acme/shop/credentials", dana, nil, "200", "action=get_application_keys status=ok credentials.client_id"},
		{"POST", "/acme/shop/credentials", dana, nil, "200", "action=generate_application_keys status=ok credentials.client_secret"},
		{"GET", "/acme/sandbox/credentials", "", nil, "401 unauthorized", ""},
		{"GET", "/management/orgs/acme/apps/shop/status", dana, nil, "200", "status=ok"},
		{"DELETE", "/management/orgs/acme/apps/" + shopID + "?confirm_application_id=" + shopID, dana, nil, "200", "action=delete application=" + shopID + " params.confirm_application_id.0=" + shopID + " organization=acme applicationName=shop"},
		{"DELETE", "/management/orgs/acme/apps/" + shopID + "?confirm_application_identifier=" + shopID, dana, nil, resttest.EntityNotFound, ""},
		{"GET", "/acme/shop/users", dana, nil, "404 organization_application_not_found", ""},
		{"GET", "/management/orgs/acme/apps?deleted=true", dana, nil, "200", "data.acme/shop=" + shopID},
		{"GET", "/apps?deleted=true", super, nil, "200", "action=get_applications status=ok applications.acme/shop"},
		{"PUT", "/management/orgs/acme/apps/" + shopID, dana, nil, "200", "action=restore application=" + shopID + " params organization=acme applicationName=shop"},
		{"GET", "/apps", super, nil, "200", "applications.acme/shop=" + shopID},
		{"GET", "/applications", dana, nil, "401 unauthorized", ""},
		{"PUT", "/system/database/setup", super, nil, "200", "action=cassandra_setup status=ok"},
		{"PUT", "/system/database/bootstrap", super, nil, "200", "action=cassandra_setup status=ok"},
		{"PUT", "/system/superuser/setup", super, nil, "200", "action=superuser_setup status=ok"},
		{"GET", "/system/migrate/status", super, nil, "200", ""},
		{"PUT", "/system/migrate/run/x", super, nil, "200", ""},
		{"POST", "/system/index/rebuild", super, nil, "200", "action=rebuild_indexes jobId status=COMPLETE lastUpdateTime numberQueued=0 numberProcessed=0"},
		{"POST", "/system/index/rebuild/management", super, nil, "200", "status=COMPLETE"},
		{"GET", "/system/queue/size", super, nil, "200", "action=get_queue_depth data.queueDepth=0"},
		{"POST", "/system/connection/dedup/" + shopID, super, nil, "200", "data.jobId data.status=COMPLETE"},
	})
}
