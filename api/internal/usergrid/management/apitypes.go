package management

import (
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/adminusers"
)

// This file declares the parameters, requests and responses of the package's routes.

type adminOrganizationRequest struct {
	Organization string `json:"organization" doc:"name of the organization"`
}

type organizationRequest struct {
	adminusers.AdminRequest
	adminOrganizationRequest
	Properties route.Any `json:"properties,omitempty" doc:"object with custom properties of the organization"`
}

type createdOrganization struct {
	Owner        directory.AdminObject        `json:"owner"`
	Organization directory.OrganizationObject `json:"organization"`
}

type deletedParams struct {
	Deleted bool `json:"deleted,omitempty" doc:"list the deleted ones that can be restored instead"`
}

type organizationsParams struct {
	route.PageParams
	deletedParams
}

type organizationList struct {
	route.Envelope
	Organizations []directory.OrganizationObject `json:"organizations"`
	Count         int                            `json:"count"`
	Cursor        string                         `json:"cursor,omitempty" doc:"cursor for the next page, if there is one"`
}

type organizationResult struct {
	route.Envelope
	Organization directory.OrganizationObject `json:"organization"`
}

type organizationUpdate struct {
	PasswordHistorySize int          `json:"passwordHistorySize,omitempty" doc:"number of earlier passwords that members cannot reuse"`
	Properties          route.Object `json:"properties,omitempty" doc:"custom properties"`
}

type paramsResult struct {
	route.Envelope
	Params map[string][]string `json:"params" doc:"query parameters, without credentials"`
}

type purgeParams struct {
	Purge bool `json:"purge,omitempty" doc:"purge the data immediately, so that it cannot be restored; superuser only"`
}

type deleteOrganizationParams struct {
	purgeParams
	restoreParams
	Confirm string `json:"confirm_organization_identifier" example:"acme" doc:"name or UUID of the organization"`
}

type organizationReference struct {
	Name string `json:"name"`
	UUID string `json:"uuid"`
}

type activityList struct {
	route.Envelope
	Entities []route.Entity `json:"entities" doc:"activities with actor, verb, object, title and published"`
	Cursor   string         `json:"cursor,omitempty" doc:"cursor for the next page, if there is one"`
}

type credentialsResult struct {
	route.Envelope
	Credentials credentialsObject `json:"credentials"`
}

type showSettingsParams struct {
	Items            string `json:"items,omitempty" doc:"comma-separated names of the settings to return"`
	SeparateDefaults bool   `json:"separate_defaults,omitempty" doc:"return orgConfiguration and defaults instead of configuration"`
}

type changeSettingsParams struct {
	OnlyChanged bool `json:"only_changed,omitempty" doc:"return only the settings in the request"`
}

type settingsResult struct {
	route.Envelope
	Configuration    map[string]string `json:"configuration,omitempty" doc:"effective settings"`
	OrgConfiguration map[string]string `json:"orgConfiguration,omitempty" doc:"settings of the organization"`
	Defaults         map[string]string `json:"defaults,omitempty" doc:"settings of the server"`
}

type ratesRequest struct {
	Address int `json:"address,omitempty" nullable:"true" doc:"requests per second for each IP address"`
	User    int `json:"user,omitempty" nullable:"true" doc:"requests per second for each authenticated caller"`
	All     int `json:"all,omitempty" nullable:"true" doc:"requests per second for all callers combined"`
}

type applicationList struct {
	route.Envelope
	Applications map[string]string `json:"applications" doc:"UUIDs of the applications, by name"`
}

type applicationRequest struct {
	Name   string `json:"name" doc:"name of the application"`
	Access string `json:"access,omitempty" enum:"owner,open" doc:"access mode"`
}

type createdApplication struct {
	route.Result[map[string]string]
	Entities []route.Entity `json:"entities" doc:"the application"`
}

type applicationResult struct {
	paramsResult
	Application     string         `json:"application" doc:"UUID of the application"`
	ApplicationName string         `json:"applicationName"`
	Organization    string         `json:"organization" doc:"name of the organization"`
	URI             string         `json:"uri,omitempty" doc:"URL of the application"`
	Entities        []route.Entity `json:"entities,omitempty" doc:"the application"`
}

type restoreParams struct {
	RestorePassword string `json:"restore_password,omitempty" doc:"password with which the superuser restricts restoring"`
}

type deleteApplicationParams struct {
	purgeParams
	restoreParams
	Confirm string `json:"confirm_application_identifier" example:"shop" doc:"name or UUID of the application"`
}

type sizeResult struct {
	route.Envelope

	Metadata struct {
		Aggregation struct {
			Size map[string]int64 `json:"size" doc:"sizes in bytes, by collection or under the key application"`
		} `json:"aggregation"`
	} `json:"metadata"`
}

type statusResult struct {
	route.Envelope
	Application string   `json:"application" doc:"UUID of the application"`
	Open        []string `json:"open" doc:"kinds of callers with unrestricted access"`
	Warnings    []string `json:"warnings,omitempty"`
}

type accessRequest struct {
	Access string `json:"access" enum:"owner,open" doc:"access mode"`
	Grants string `json:"grants,omitempty" enum:"revoke,keep" doc:"what happens to the permissions and roles of users and groups; a switch to owner requires it if there are any"`
}

type accessReport struct {
	Access  string            `json:"access" enum:"owner,open" doc:"access mode"`
	Grants  []directory.Grant `json:"grants" doc:"permissions and roles of individual users and groups"`
	Open    []string          `json:"open" doc:"kinds of callers with unrestricted access"`
	Unruled []string          `json:"unruled" doc:"collections without a read rule"`

	OpenByDefault bool     `json:"openByDefault,omitempty" doc:"whether no administrator has chosen the unrestricted access, so that only local callers have it"`
	Closed        []string `json:"closed,omitempty" doc:"collections whose missing rules this request has set, so that they deny users"`
}

type accessResult struct {
	route.Result[accessReport]
	Warnings []string `json:"warnings,omitempty"`
	Cursor   string   `json:"cursor,omitempty" doc:"cursor for further grants"`
}

type queueDepth struct {
	QueueDepth int `json:"queueDepth" doc:"always 0"`
}

type rebuildResult struct {
	route.Envelope
	JobID           string `json:"jobId"`
	Status          string `json:"status" enum:"STARTED,INPROGRESS,COMPLETE,FAILED"`
	LastUpdateTime  int64  `json:"lastUpdateTime" doc:"time of the status, in Unix milliseconds"`
	NumberQueued    int    `json:"numberQueued" doc:"always 0"`
	NumberProcessed uint64 `json:"numberProcessed" doc:"number of entities processed"`
}

type clearParams struct {
	Confirm string `json:"confirmApplicationName" example:"shop" doc:"name of the application"`
}

type jobProgress struct {
	JobID    string            `json:"jobId"`
	Metadata map[string]uint64 `json:"metadata,omitempty" doc:"count is the number of entities processed"`
	Status   string            `json:"status" enum:"STARTED,INPROGRESS,COMPLETE,FAILED"`
}
