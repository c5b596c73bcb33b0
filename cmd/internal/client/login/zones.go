package login

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"modmirror/cmd/internal/api"
)

// A mirror can have several names, such as one for each zone, and GOPROXY lists them for failover.
// The go command chooses a token by name, so one login covers them all.
//
// Before a name gets the token, it must prove to be the same mirror. The check sends no secret: it
// starts a login at the new name, and polls for it at the name that will issue the token. Only the
// same cluster knows that login. So an edge passes, but a follower or a restored copy does not.

const (
	maxNames     = 8
	readyTimeout = 5 * time.Second
	// checkTimeout exceeds the time for which a node waits for its peers during a poll.
	checkTimeout = 20 * time.Second
	// listedTimeout is for a name that is only in GOPROXY. It is often another proxy behind a firewall.
	listedTimeout = 3 * time.Second
)

// errOtherMirror means that a name has responded, and does not belong to the mirror.
var errOtherMirror = errors.New("not the same mirror")

// errNoLogins is an [errOtherMirror] for a name that starts no login. A load balancer may respond like
// that while its zone is down.
var errNoLogins = fmt.Errorf("%w", errOtherMirror)

// errNoAdmins means that a name belongs to an edge, through which no admin token may pass.
var errNoAdmins = errors.New("takes no admin token")

// isRefused reports whether an error of [checkName] means that the name must get no token.
func isRefused(err error) bool { return errors.Is(err, errOtherMirror) || errors.Is(err, errNoAdmins) }

// Names returns all names that get the token, in the order of the failover.
func (l *Login) Names() []string { return append([]string{l.URL}, l.Failover...) }

// Address returns the names in the form that the login command takes.
func (l *Login) Address() string { return strings.Join(l.Names(), "|") }

// Endpoint returns the name that gets the requests of this program.
func (l *Login) Endpoint() string { return cmp.Or(l.endpoint, l.URL) }

func (l *Login) hasName(name string) bool { return slices.Contains(l.Names(), name) }

// WithToken returns a copy of the login that sends another token of the same mirror.
func (l *Login) WithToken(token string) *Login {
	c := *l
	c.Token = token
	return &c
}

// nameOf returns the mirror's name in an entry of GOPROXY.
func nameOf(proxy string) (string, error) {
	address, err := ParseURL(proxy)
	return strings.TrimSuffix(address, "/uncompressed"), err
}

// parseAddress splits a list such as URL1|URL2. It returns the entries for GOPROXY, and the distinct
// names in them.
func parseAddress(address string) (entries, names []string, err error) {
	if strings.Contains(address, ",") {
		return nil, nil, errors.New("want the address of one mirror; if it has several names, write 'URL1|URL2'")
	}

	for part := range strings.SplitSeq(address, "|") {
		part = strings.TrimSpace(part)
		if part == "direct" || part == "off" {
			return nil, nil, fmt.Errorf("%q is not a name of a mirror: leave it out", part)
		}
		entry, err := ParseURL(part)
		if err != nil {
			return nil, nil, err
		}

		names = union(names, []string{strings.TrimSuffix(entry, "/uncompressed")})
		if strings.HasSuffix(part, "/") && strings.Contains(address, "|") {
			entry += "/" // URL|URL/ gives the go command a second try
		}
		entries = union(entries, []string{entry})
	}

	if len(names) > maxNames {
		return nil, nil, fmt.Errorf("a login covers at most %d names: list the nearest ones", maxNames)
	}
	return entries, names, nil
}

// Connect sends further requests to the first name that is up.
func (l *Login) Connect(ctx context.Context) { l.endpoint = firstUp(ctx, l.Names()) }

// firstUp returns the first name that can make changes, or else the first one that responds, or else
// the first one.
func firstUp(ctx context.Context, names []string) string {
	if len(names) == 1 {
		return names[0]
	}

	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	var probes sync.WaitGroup
	defer probes.Wait()
	defer cancel()

	statuses := make([]chan int, len(names))
	for i, name := range names {
		statuses[i] = make(chan int, 1)
		probes.Go(func() { statuses[i] <- readiness(ctx, name) })
	}

	responding := ""
	for i, name := range names {
		status := <-statuses[i]
		if status == http.StatusOK {
			return name
		}
		if status != 0 {
			responding = cmp.Or(responding, name)
		}
	}
	return cmp.Or(responding, names[0])
}

// readiness returns the status of a name's /readyz?writes, or 0 if there is no response.
func readiness(ctx context.Context, name string) int {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, name+"/readyz?writes", nil)
	if err != nil {
		return 0
	}
	resp, err := client.Do(req)
	if err != nil {
		return 0
	}
	resp.Body.Close()
	return resp.StatusCode
}

// checkName returns nil if name may get a token of the mirror at issuer. After an error for which
// [isRefused] is false, that is unknown.
func checkName(ctx context.Context, issuer, name string, isAdmin bool) error {
	if name == issuer {
		return nil
	}

	probe := api.DeviceStart{Label: "probe", Probe: true, Admin: isAdmin}
	started, err := api.StartLogin.Call(ctx, &Login{URL: name}, probe)
	if isAdmin && Status(err) == http.StatusForbidden {
		return fmt.Errorf("%s %w: %v", name, errNoAdmins, err)
	}
	if isPermanent(err) || errors.Is(err, errNoMirror) {
		return fmt.Errorf("%s and %s are %w: %v", issuer, name, errNoLogins, err)
	}
	if err != nil {
		return err
	}

	polled, err := api.PollLogin.Call(ctx, &Login{URL: issuer}, api.DevicePoll{DeviceCode: started.DeviceCode})
	if err != nil {
		return err
	}
	if polled.State != api.LoginPending {
		return fmt.Errorf("%s and %s are %w", issuer, name, errOtherMirror)
	}
	return nil
}

// checkNames runs [checkName] at once for the names of a request, and for those listed in GOPROXY.
func (q Request) checkNames(ctx context.Context, issuer string, listed []string) map[string]error {
	if len(listed) > 0 && q.Out != nil {
		fmt.Fprintf(q.Out, "Waiting up to %v for %s of your GOPROXY, which may be the same mirror.\n",
			listedTimeout, strings.Join(listed, " and "))
	}

	names := union(q.names, listed)
	errs := make([]error, len(names))
	var checks sync.WaitGroup
	for i, name := range names {
		timeout := checkTimeout
		if slices.Contains(listed, name) {
			timeout = listedTimeout
		}

		checks.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			errs[i] = checkName(ctx, issuer, name, q.Admin)
		})
	}
	checks.Wait()
	client.CloseIdleConnections() // a dial outlives its request, so this ends those that have timed out

	byName := map[string]error{}
	for i, name := range names {
		byName[name] = errs[i]
	}
	return byName
}

// Request is the argument of a login command, together with the earlier login that it renews.
type Request struct {
	// Earlier is the latest login that has one of the names, or nil.
	Earlier *Login
	// Admin is true if the token is to have the admin role.
	Admin bool
	// Out gets a line that says what the check of the names waits for. It may be nil.
	Out io.Writer

	required []string // the names that the user means
	names    []string // required, and those that the earlier login adds
	entries  []string // the GOPROXY that the user has typed; nil unless it is a list
}

// NewRequest parses the argument of a login command. An empty one renews the current login. A single
// name renews all names of its login, because the advice in a 401 names only one.
func (s *State) NewRequest(address string) (Request, error) {
	if address == "" {
		l := s.current()
		if l == nil {
			return Request{}, errors.New("name the mirror: modmirror login https://goproxy.example.com")
		}
		return Request{Earlier: l, required: l.Names(), names: l.Names()}, nil
	}

	entries, names, err := parseAddress(address)
	if err != nil {
		return Request{}, err
	}

	q := Request{Earlier: s.Find(address), required: names, names: names}
	if current := s.current(); q.Earlier == nil && current != nil && current.isEntry(names[0]) {
		q.Earlier = current // the name is in its GOPROXY, but has had no token
	}
	if q.Earlier != nil && len(entries) == 1 {
		q.names = union(q.Earlier.Names(), names)
	}
	if !slices.Equal(entries, names[:1]) {
		q.entries = entries
	}
	return q, nil
}

// NewLogin checks the names of a request, and returns a login that has no token yet. The notes are
// about the names that it does not cover.
func (m Machine) NewLogin(ctx context.Context, s *State, q Request) (l *Login, notes []string, err error) {
	goEnv, err := m.Settings()
	if err != nil {
		return nil, nil, err
	}

	issuer := firstUp(ctx, union(q.required, q.names))
	var listed []string
	if len(q.entries) < 2 { // a list that the user has typed replaces GOPROXY
		listed = union(m.listedBeside(q.names, goEnv["GOPROXY"]), m.listedBeside(q.names, m.Getenv("GOPROXY")))
	}

	errs := q.checkNames(ctx, issuer, listed)
	isSameMirror := func(name string) bool {
		isUnknown := errs[name] != nil && !isRefused(errs[name])
		return errs[name] == nil || isUnknown && s.hasChecked(name, errs, q.Admin)
	}

	var names []string
	for _, name := range q.names {
		switch err := errs[name]; {
		case isSameMirror(name):
			names = append(names, name)
		case !isRefused(err), errors.Is(err, errNoLogins) && s.hasChecked(name, errs, q.Admin):
			notes = append(notes, fmt.Sprintf("%s is left out, because it cannot be checked now (%v). "+
				"When it is back, run modmirror login '%s'", name, err, strings.Join(q.names, "|")))
		case slices.Contains(q.required, name) && errors.Is(err, errNoAdmins):
			return nil, nil, fmt.Errorf("%w; nothing has changed: leave that name out, or add --admin=false", err)
		case slices.Contains(q.required, name):
			return nil, nil, fmt.Errorf("%w; nothing has changed: run modmirror login with the names of one mirror", err)
		default:
			notes = append(notes, fmt.Sprintf("%s is left out: %v", name, err))
		}
	}

	// The check protects against mistakes, but a hostile proxy could relay it. So a name in GOPROXY
	// gets the token only once the user has logged in to it.
	l = &Login{URL: names[0], Failover: names[1:], Admin: q.Admin, endpoint: issuer}
	for _, name := range listed {
		switch {
		case isRefused(errs[name]):
		case !isSameMirror(name):
			notes = append(notes, fmt.Sprintf("%s of your GOPROXY cannot be checked now (%v). If it is a name of this "+
				"mirror, run modmirror login '%s'", name, errs[name], strings.Join(union(names, []string{name}), "|")))
		case s.Find(name) != nil:
			l.Failover = append(l.Failover, name)
		default:
			l.Listed = append(l.Listed, name)
		}
	}
	if len(l.Listed) > 0 {
		notes = append(notes, fmt.Sprintf("GOPROXY also has %s, which gets no token, so private modules do not fail "+
			"over to it. To change that, run modmirror login '%s'", strings.Join(l.Listed, " and "),
			strings.Join(union(l.Names(), l.Listed), "|")))
	}

	l.Proxy = l.proxyFor(q, goEnv["GOPROXY"])
	return l, notes, nil
}

// listedBeside returns the other names in a GOPROXY that begins with one of the given names. It ends at
// the first entry that cannot be a mirror's name, such as the public proxy or one with a password.
func (m Machine) listedBeside(names []string, list string) (others []string) {
	for i, proxy := range proxiesOf(list) {
		name, err := nameOf(proxy)
		isMirror := err == nil && strings.Contains(proxy, "://") && !slices.Contains(proxiesOf(m.DefaultProxy), name)
		if !isMirror || i == maxNames || i == 0 && !slices.Contains(names, name) {
			break
		}
		others = union(others, []string{name})
	}
	return without(others, names)
}

// hasChecked reports whether an earlier login has checked name against one that has passed now. For
// an admin, only an admin's login counts.
func (s *State) hasChecked(name string, errs map[string]error, isAdmin bool) bool {
	hasPassed := func(other string) bool {
		err, isChecked := errs[other]
		return isChecked && err == nil
	}
	return slices.ContainsFunc(s.Logins, func(l Login) bool {
		checked := union(l.Names(), l.Listed)
		return (l.Admin || !isAdmin) && slices.Contains(checked, name) && slices.ContainsFunc(checked, hasPassed)
	})
}

// proxyFor returns the mirror's entries for GOPROXY: those that the user has typed, or else those in
// the current value, or else those of the earlier login.
func (l *Login) proxyFor(q Request, current string) string {
	isForeign := func(entry string) bool { return !l.isEntry(entry) }
	typed := slices.DeleteFunc(slices.Clone(q.entries), isForeign)

	// A name that is left out must not take the names behind it along.
	mirror := Login{URL: l.URL, Failover: union(l.Failover, q.names), Listed: l.Listed}
	kept, _ := mirror.cutOwnEntries(current)
	if kept == "" && q.Earlier != nil {
		kept, _ = mirror.cutOwnEntries(q.Earlier.Proxy)
	}
	if entries := proxiesOf(kept); slices.ContainsFunc(entries, isForeign) {
		kept = strings.Join(slices.DeleteFunc(entries, isForeign), "|")
	}
	return cmp.Or(strings.Join(typed, "|"), kept, l.Address())
}
