package artifact

// SourceRefusal is the reason that a source gives for refusing the mirror's credentials. It contains
// no secret, so a client of the module may see it. It matches [ErrPolicy].
type SourceRefusal string

func (r SourceRefusal) Error() string { return string(r) }
func (SourceRefusal) Unwrap() error   { return ErrPolicy }

// ErrContentRefused means that another mirror has refused a module, version or query, and not the
// token of the request. It matches [ErrWithheld].
var ErrContentRefused error = &classError{text: "refused by the source", class: ErrWithheld}
