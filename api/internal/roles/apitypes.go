package roles

// This file declares the parameters, requests and responses of the package's routes.

type permissionRequest struct {
	Permission  string   `json:"permission,omitempty" doc:"operations and a path pattern, such as get,put:/items/*"`
	Permissions []string `json:"permissions,omitempty" doc:"several permissions instead"`
}

type revokeParams struct {
	Permission []string `json:"permission" example:"get,put:/items/*" doc:"permissions to remove"`
}
