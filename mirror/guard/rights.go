package guard

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
)

// Access decides which clients may read private modules.
type Access interface {
	// May returns nil if the client that sent r may read a private module. An empty modulePath
	// requires only a valid login, and "*" requires access to every module. The result must depend
	// only on the credentials and the path, so that it does not reveal whether the module exists.
	//
	// The error matches [artifact.ErrLogin] if the client must log in, [artifact.ErrPolicy] if it
	// lacks permission, and [artifact.ErrUnavailable] if its permissions cannot be checked now. The
	// error text is shown to the client.
	May(r *http.Request, modulePath string) error
}

// ErrPrivate is the error for a private module that clients should not request from this mirror.
var ErrPrivate = fmt.Errorf("put it in the client's GOPRIVATE, and in GONOPROXY and GONOSUMDB if these are set: %w",
	artifact.ErrPolicy)

// AccessError is a refusal whose text tells the client what to do.
type AccessError struct{ Err error }

func (e *AccessError) Error() string { return e.Err.Error() }
func (e *AccessError) Unwrap() error { return e.Err }

// Audience is the set of clients that may read a module.
type Audience uint8

const (
	Public  Audience = iota // a public module, readable by all clients
	Anyone                  // a private module that all clients may read
	Readers                 // a private module, readable only by authorized clients
)

// AudienceOf returns the audience of a module path. If no client may read the path, it returns the
// error to respond with. The error causes a 403 for a private module that is not served. For a
// parent path of private modules it causes a 404, so that the go command goes on to try the module
// itself. For the cause of a 400, see [private.Entry.CheckHost].
func (g *Guard) AudienceOf(modulePath string) (Audience, error) {
	entry := g.config.Private.Of(modulePath)
	switch {
	case entry == nil && g.config.Private.Classify(modulePath, nil) == private.Parent:
		return Public, fmt.Errorf("%s is a parent path of private modules, not a module that is served here: %w",
			modulePath, fs.ErrNotExist)
	case entry == nil || entry.Public:
		return Public, entry.CheckHost(modulePath)
	case !entry.Served:
		return Public, fmt.Errorf("%s is private and not served here: %w", modulePath, ErrPrivate)
	}

	if err := entry.CheckHost(modulePath); err != nil {
		return Public, err
	}
	if entry.Anyone {
		return Anyone, nil
	}
	return Readers, nil
}

// Client returns nil if a client has permission for a module path. Its errors are those of
// [Guard.LoggedIn].
type Client func(modulePath string) error

// ClientOf returns the client that sent r.
func (g *Guard) ClientOf(r *http.Request) Client {
	return func(modulePath string) error { return g.LoggedIn(r, modulePath) }
}

// ClientWith returns a client that is already authenticated, and has the given permissions.
func ClientWith(hasRight func(modulePath string) bool) Client {
	return func(modulePath string) error {
		if !hasRight(modulePath) {
			return &AccessError{artifact.ErrPolicy}
		}
		return nil
	}
}

// MayRead returns nil if the client that sent r may read a module path. Call it before using any
// cache, catalog or source, so that the response does not reveal whether the module exists.
func (g *Guard) MayRead(r *http.Request, modulePath string) (Audience, error) {
	return g.mayRead(func(path string) error { return g.LoggedIn(r, path) }, modulePath)
}

func (g *Guard) mayRead(client Client, modulePath string) (Audience, error) {
	audience, err := g.AudienceOf(modulePath)
	if audience == Readers {
		err = client(modulePath)
	}
	return audience, err
}

// AsAbsent converts an error from MayRead to "not found" if the client may read paths below
// modulePath. The go command requests every prefix of a package path. Without this conversion, a
// mistyped name would make it report a confusing 403 for one of the prefixes. The result does not
// depend on which modules exist.
func (g *Guard) AsAbsent(r *http.Request, modulePath string, refusal error) error {
	accessErr := refusal
	if errors.Is(refusal, ErrPrivate) && g.config.Private.ServesBelow(modulePath) {
		accessErr = g.LoggedIn(r, modulePath)
	}

	// An error with an AboveRight method means that the client has access to a path below
	// modulePath.
	mayReadBelow := accessErr == nil || errors.As(accessErr, new(interface{ AboveRight() }))
	if !mayReadBelow {
		return refusal
	}
	return fmt.Errorf("%s: this client may read only modules below this path: %w", modulePath, fs.ErrNotExist)
}

// LoggedIn returns nil if the credentials in r grant access to modulePath. It wraps an error from
// [Access.May] in an [*AccessError].
func (g *Guard) LoggedIn(r *http.Request, modulePath string) error {
	if g.config.Access == nil {
		return fmt.Errorf("no client can log in here: %w", ErrPrivate)
	}
	if err := g.config.Access.May(r, modulePath); err != nil {
		return &AccessError{err}
	}
	return nil
}

// MayReadAnswer checks that the client may read the repository from which a private module's
// @latest or the info of a query came. It returns that alias, and whether the check needed a login.
func (g *Guard) MayReadAnswer(r *http.Request, modulePath string, info []byte) (_ Alias, needsLogin bool, err error) {
	alias := aliasIn(info)
	needsLogin, err = g.mayReadAs(g.ClientOf(r), modulePath, alias)
	return alias, needsLogin, err
}

// mayReadAs checks that the client may read a private module's alias, the repository that it was
// actually fetched from. It also reports whether that required a login. The mirror read the
// repository with its own credentials, so the client needs access even if the alias is not
// configured as private. For a vanity import path, however, the client needs access only if the
// alias is configured as private. The error does not reveal the alias.
func (g *Guard) mayReadAs(client Client, modulePath string, alias Alias) (needsLogin bool, err error) {
	switch {
	case alias.Path == "":
		return false, nil
	case g.config.Private.Of(alias.Path) != nil:
		var audience Audience
		audience, err = g.mayRead(client, alias.Path)
		needsLogin = audience == Readers
	case !alias.vanity:
		needsLogin = true
		err = client(alias.Path)
	}

	switch {
	case err == nil:
		return needsLogin, nil
	case errors.Is(err, artifact.ErrLogin):
		err = fmt.Errorf("%w: send a token with permission to read that repository", artifact.ErrLogin)
	case errors.Is(err, artifact.ErrPolicy):
		err = fmt.Errorf("this client has no permission to read that repository; ask the operator of this mirror: %w",
			artifact.ErrPolicy)
	default:
		err = fmt.Errorf("the credential cannot be checked now: %w", artifact.ErrUnavailable)
	}
	return needsLogin, &AccessError{fmt.Errorf("%s leads to another repository: %w", modulePath, err)}
}

// Shows reports whether a private version may appear in listings for a reader who has access to its
// path. It returns false if the module is not served, or if the reader has no access to the
// repository that the version was actually fetched from (its [Alias]).
func (g *Guard) Shows(ctx context.Context, mv module.Version, hasRight func(modulePath string) bool) bool {
	_, audienceErr := g.AudienceOf(mv.Path)
	alias, err := g.AliasOf(ctx, mv)
	if audienceErr != nil || err != nil {
		return false
	}

	_, err = g.mayReadAs(ClientWith(hasRight), mv.Path, alias)
	return err == nil
}
