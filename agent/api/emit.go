package api

// EmitRequest asks a host to record the event user.NAME.HOST.emitted.
type EmitRequest struct {
	Name string `json:"name"` // lower-case letters, digits and dashes, like the name of an app
}

// Emitted identifies the event that an EmitRequest has caused.
type Emitted struct {
	ID      string `json:"id"`
	Subject string `json:"subject"` // as a sense selects it, such as user.deployed.box1.emitted
}
