package roles

// This file declares the parameters, requests and responses of the package's routes.

type permissionRequest struct {
	Permission  string   `json:"permission,omitempty" doc:"operations and a path pattern, such as get,put:/items/*"`
	Permissions []string `json:"permissions,omitempty" doc:"several permissions instead"`
}

type revokeParams struct {
	Permission []string `json:"permission" example:"get,put:/items/*" doc:"permissions to remove"`
}

type assignRequest struct {
	Name string `json:"name" doc:"name of the role"`
}

// assignedRole describes a [roleInfo] after a change. It has only the name if the caller may not
// list the roles.
type assignedRole struct {
	*roleInfo
	Name string `json:"name"`
}
