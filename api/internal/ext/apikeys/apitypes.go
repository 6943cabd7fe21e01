package apikeys

// This file declares the parameters, requests and responses of the package's routes.

type keyRequest struct {
	Name        string   `json:"name" doc:"label of the key"`
	FullAccess  bool     `json:"fullAccess,omitempty" doc:"grant unrestricted access"`
	Roles       []string `json:"roles,omitempty" doc:"roles of the application"`
	Permissions []string `json:"permissions,omitempty" doc:"permissions such as get:/orders/**"`
	BypassRules *bool    `json:"bypassRules,omitempty" doc:"true exempts the key from row-level rules within its permissions; with false, they treat it as a guest"`
	Expires     *int64   `json:"expires,omitempty" doc:"expiry time, in Unix milliseconds"`
}
