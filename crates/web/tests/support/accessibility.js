// The body of a WebDriver script that lists the accessibility problems of the current page. Requires axe-core.
const width = document.documentElement.clientWidth;
const excerpt = element => element.outerHTML.slice(0, 200);
const isOffScreen = element => element.getBoundingClientRect().right > width;
const offScreen = selector => [...document.querySelectorAll(selector)].filter(isOffScreen).slice(0, 3).map(excerpt);

const problems = offScreen('button, .button, input, select, nav a').map(control => `control is off the screen: ${control}`);
if (document.documentElement.scrollWidth > width) problems.push(`page is too wide: ${offScreen('main :not(.scroll *)')}`);
if (document.scripts.length !== 1) problems.push('page has a script other than live.js');

// Live updates must not replace elements while axe-core examines them.
window.applyUpdate = () => {};
window.fetch = () => new Promise(() => {});
// The pending request can time out while axe-core keeps the browser busy. Let live.js report that to a detached banner.
const banner = document.getElementById('offline');
banner?.replaceWith(banner.cloneNode(true));

return axe.run({ resultTypes: ['violations'], preload: false }).then(({ violations }) => problems.concat(
	violations
		.filter(({ impact }) => impact === 'serious' || impact === 'critical')
		.map(({ id, nodes }) => `${id} (${nodes.length} times): ${nodes[0].html.slice(0, 200)} ${nodes[0].failureSummary}`),
));
