// Leads a URL of an earlier release to today's section. Without scripts, the page shows the link.
"use strict";
{
	const links = [...document.querySelectorAll(".moved a")];
	const link = links.find(a => a.dataset.anchor === location.hash.slice(1));
	if (link) {
		location.replace(link.href);
	} else if (document.querySelector(".moved.former")) { // the section has kept its anchor
		location.replace(location.pathname + location.hash);
	}
}
