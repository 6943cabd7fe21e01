package anonymous

type upgradeRequest struct {
	Email    string `json:"email"`
	Password string `json:"password"`
	Username string `json:"username,omitempty"`
}

type upgradedUser struct {
	Activated bool   `json:"activated" doc:"whether the user can sign in"`
	Email     string `json:"email"`
	Username  string `json:"username"`
	UUID      string `json:"uuid"`
}
