package mirror

import (
	"fmt"
	"net/http"
)

// Access says which clients may read private modules.
type Access interface {
	// May returns nil if the client that sent r may read a private module. An empty modulePath asks for a valid login only, and "*" for the
	// right to every module. The answer depends on the credentials and the path alone: it must not tell whether the module exists.
	// An error matches [artifact.ErrLogin] if the client must log in, [artifact.ErrPolicy] if it has no right, and
	// [artifact.ErrUnavailable] if that cannot be said now. Its text is for the client.
	May(r *http.Request, modulePath string) error
}

// mayServe returns nil if artifacts of a module path can be served and asked for. Otherwise the error is the client's answer: 403 for a
// private module that is refused, and 404 for a path above private ones, so that the go command goes on to the module itself.
func (c *Config) mayServe(modulePath string) error {
	_, err := c.needsLogin(modulePath)
	return err
}

// needsLogin reports whether clients need a right to read a module path. The error is that of mayServe.
func (c *Config) needsLogin(modulePath string) (bool, error) {
	e := c.Private.Of(modulePath)
	switch {
	case e == nil && c.Private.IsAbove(modulePath):
		return false, notExist("%s is above private modules, and no module that is served here", modulePath)
	case e == nil || e.Public:
		return false, nil
	case !e.Served:
		return false, fmt.Errorf("%s is private and not served here: %w", modulePath, errPrivate)
	}
	return !e.Anyone, nil
}

// mayRead returns nil if the client that sent r may read a module path. It must be asked before any memory, catalog or source, so that an
// answer does not tell whether the module exists.
func (s *server) mayRead(w *response, r *http.Request, modulePath string) error {
	login, err := s.config.needsLogin(modulePath)
	if err == nil && login {
		w.private, w.personal = true, true
		err = s.loggedIn(r, modulePath)
	}
	w.hidden = w.hidden || err != nil
	return err
}

// loggedIn returns nil if the client that sent r has a valid login, with the right to a module path unless that is empty.
func (s *server) loggedIn(r *http.Request, modulePath string) error {
	if s.config.Access == nil {
		return fmt.Errorf("no client can log in here: %w", errPrivate)
	}
	if err := s.config.Access.May(r, modulePath); err != nil {
		return &accessError{err}
	}
	return nil
}

// accessError is what Config.Access says to a client. It needs no advice.
type accessError struct{ error }

func (e *accessError) Unwrap() error { return e.error }

// isOpen reports whether path is answered without a login, whatever the configuration says: balancers and Prometheus have none.
func isOpen(path string) bool { return path == "/healthz" || path == "/readyz" || path == "/metrics" }

// checkLogin returns an error if r needs a login that it has not, whatever module it is about. "HEAD /" with credentials asks whether they
// are valid: the go command does so with GOAUTH=git, to keep them or to forget them.
func (s *server) checkLogin(w *response, r *http.Request, path string) error {
	asks := path == "/" && r.Method == http.MethodHead && r.Header["Authorization"] != nil && len(s.config.Private.Served()) > 0
	if !asks && (!s.config.RequireLogin || isOpen(path)) {
		return nil
	}
	w.personal = true
	return s.loggedIn(r, "")
}
