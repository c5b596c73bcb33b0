package resolve

// fault classifies the result of a request to a source. 0 is success. Several bits form a set.
type fault uint8

const (
	final        fault = 1 << iota // a definite 404, or content that has failed a check
	refused                        // a 401 or 403 for a public module
	doubtful404                    // another mirror repeats a 404, or a firewall blocks "direct"
	searchFailed                   // a proxy reports its own failure as a 404
	busy                           // this node has not sent the request
	slow                           // the source is up, but has not responded in time
	rejecting                      // the source works for others; see [artifact.ErrMayHaveMoved]
	down

	noResponse = slow | rejecting | down
	anyFault   = ^fault(0)
)

// patience says how long a client waits for a source, which depends on the harm of the alternative.
type patience int

const (
	// briefly waits for [Settings.StaleWait], and not at all for a source that is known to be
	// silent.
	briefly patience = iota
	// whileUp also waits for a slow source, because a stored answer may lack a new version.
	whileUp
	// untilConfirmed waits until a problem has lasted for [retry.ConfirmAfter], because the
	// alternative is to hide versions.
	untilConfirmed
	// wholeWindow waits until a problem has lasted for the retry window, because the last response
	// may select an older version, or deny a new one.
	wholeWindow
	// untilDown is like wholeWindow, but a slow source does not count as a problem.
	untilDown
	// toTheEnd never gives up, because there is no stored answer.
	toTheEnd
)

// rule says in which faults a client gets a last response, and how long it first waits.
type rule struct {
	replaces fault
	wait     patience
}

// The rules, by the kind of last response. A short outage must not change a build, so a response
// that can change waits for the retry window. A module proxy caches its lists anyway.
var (
	forNothing   = rule{0, toTheEnd}
	forHeld      = rule{anyFault, briefly}                      // the info of a held version
	forPartial   = rule{anyFault &^ (final | refused), briefly} // only its go.mod or zip is stored
	forProxyList = rule{anyFault, whileUp}
	forGitList   = rule{anyFault, wholeWindow}
	forQuery     = rule{noResponse | searchFailed, wholeWindow} // a commit, or HEAD for @latest
	forBranch    = rule{down | searchFailed, untilDown}         // if it is recent, and has not moved (branch.go)
	forHead      = rule{noResponse, toTheEnd}                   // the highest tag in place of the newest commit
	for404       = rule{noResponse, wholeWindow}
	forDirectory = rule{noResponse | busy | refused, whileUp} // a 404 above or inside a stored module
)

// situation holds all facts that [decide] needs.
type situation struct {
	rule
	fault      fault
	running    bool     // the client has stopped waiting, but the request goes on
	waited     patience // the patience with which the client has waited for that result
	windowOver bool     // no retry is left
}

type verdict int

const (
	serveNew   verdict = iota // serve the source's response
	serveLast                 // serve its last response
	waitLonger                // wait for the running request with the rule's patience
	tryAgain                  // pause, and send another request
	fail                      // return the error, which the handler retries if it is transient
)

// decide says what a list or query gets. mirror/testdata/outages.txt shows the results.
func decide(s situation) verdict {
	switch {
	case s.fault == 0:
		return serveNew
	case s.running && s.waited < s.wait:
		return waitLonger
	case s.fault&s.replaces == 0:
		return fail
	case s.wait >= wholeWindow && !s.windowOver:
		return tryAgain
	}
	return serveLast
}
