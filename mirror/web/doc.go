// Package web serves the front page and the health page.
//
//	GET /                        search, totals, private, new and most used modules, setup
//	GET /health                  the dashboard; ?period= is 1h, 24h or 30d
//	GET /robots.txt              keeps crawlers away from the modules
//	GET /who?q=example.com/m     the clients that fetched a module; needs a token
//	GET /events                  server-sent events (html.spec.whatwg.org, 9.2) that update /health
//	GET /assets/page.<hash>.css  style sheet, script and icon
//
// For a client such as curl, the front page is just the setup commands in plain text. An event
// stream starts with the current state of the health page. It then sends each part of the page that
// changes, or a heartbeat if nothing has changed:
//
//	retry: 3000
//
//	event: live
//	data: <div id="live" …>…</div>
//
//	: still here
//
// # Promises
//
//   - Pages are complete without JavaScript. The script only applies updates, which are rendered
//     from the same templates.
//   - Without readers, the package does no work. One goroutine feeds all streams while any is open.
//     There are at most [Config.Streams], and a stream that is not read is dropped.
//   - A search scans a bounded part of the catalog, and its next page continues from there. Only a
//     few searches run at a time.
//   - One client address (see [layout.Config]) gets only a share of the streams and searches.
//   - The front page names only modules that its reader may read. So does the dashboard. All
//     readers share the event stream, so it never names or counts modules that [Config.Private]
//     matches.
//   - Untrusted text, such as module paths and reasons, is always escaped. The Content Security
//     Policy allows only styles, scripts, images and events from this server.
//
// # Subpackages
//
//	pages     the pages about stored modules: overview, documentation, source, changes and search
//	manual    the built-in manual
//	stored    the stored modules as a page's reader may see them
//	usage     the figures of the dashboard, and their history
//	layout    the frame, styles and limits that all pages share
//	words     tells a word from a fragment, for both searches
//	markdown  untrusted Markdown as safe HTML
//	browse    reads a stored zip within limits; browse/diff compares two, browse/index searches all
package web
