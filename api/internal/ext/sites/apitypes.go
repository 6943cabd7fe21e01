package sites

// This file declares the parameters, requests and responses of the package's routes.

type activeRelease struct {
	Active   int      `json:"active" doc:"number of the active release; 0 if there is none"`
	Warnings []string `json:"warnings,omitempty" doc:"files that a deployment skipped, and rules that may not work as intended"`
}

type siteCheck struct {
	activeRelease
	Added   int `json:"added" doc:"number of files that the active release lacks"`
	Changed int `json:"changed" doc:"number of files whose contents differ"`
	Removed int `json:"removed" doc:"number of files that only the active release has"`
}

type stagedRelease struct {
	Release int `json:"release" doc:"number of the release, for the field site of a deployment"`
	siteCheck
}

type rollbackParams struct {
	Release int64 `json:"release,omitempty" doc:"number of the release; by default, the release that the active one replaced"`
}

type hostRequest struct {
	Application string `json:"application" doc:"name of the application, as ORG/APP"`
}

type hostReference struct {
	Host string `json:"host"`
}

type revokeParams struct {
	Forget bool `json:"forget,omitempty" doc:"also release the name, so that it can serve the API or another application"`
}
