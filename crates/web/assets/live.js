// Adds live updates, chart tooltips and drag-to-zoom to the web UI. Everything else works without JavaScript.
'use strict';

// Live updates

const sleep = milliseconds => new Promise(resolve => setTimeout(resolve, milliseconds));

// Updates the node `old` to match `fresh`, changing only the differences. This preserves focus, selection,
// scroll position, expanded details and text that is being typed.
function morph(old, fresh) {
	if (old.isEqualNode(fresh)) return;
	if (old.nodeName !== fresh.nodeName || old.nodeType !== Node.ELEMENT_NODE) return old.replaceWith(fresh);
	if (old.nodeName === 'DETAILS') fresh.open = old.open;
	for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
	for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
	const children = [...old.childNodes], wanted = [...fresh.childNodes];
	wanted.forEach((child, at) => children[at] ? morph(children[at], child) : old.append(child));
	children.slice(wanted.length).forEach(child => child.remove());
}

function applyUpdate(live, text) {
	const fresh = new DOMParser().parseFromString(text, 'text/html').getElementById('live');
	if (fresh.dataset.assets !== live.dataset.assets) return location.reload();
	const focused = document.activeElement, href = focused?.getAttribute('href');
	morph(live, fresh);
	// Rows can change position. Move the focus with its link, or Enter would open the action for a different
	// object.
	if (href && (!focused.isConnected || focused.getAttribute('href') !== href)) {
		live.querySelector(`a[href="${CSS.escape(href)}"]`)?.focus({ preventScroll: true });
	}
}

async function pollForUpdates(live) {
	const offline = document.getElementById('offline');
	// Over HTTP/1 all tabs share six connections, so use long polling only with HTTP/2 or later.
	const canLongPoll = /^h[23]/.test(performance.getEntriesByType('navigation')[0]?.nextHopProtocol);
	for (let lastUpdate = new Date(); ;) {
		try {
			const headers = { 'Coordinatool-Shown': live.dataset.revision, 'Coordinatool-Wait': canLongPoll ? 20 : 0 };
			const response = await fetch(location.href, { headers, cache: 'no-store', signal: AbortSignal.timeout(30000) });
			if (response.status === 401) return location.reload();
			if (!response.ok) throw new Error(`HTTP status ${response.status}`);
			if (response.status === 200) applyUpdate(live, await response.text());
			lastUpdate = new Date();
			offline.textContent = '';
			if (!canLongPoll) await sleep(700);
		} catch (error) {
			await sleep(1000);
			offline.textContent = `Live updates interrupted (${error.message}). Showing data from ${lastUpdate.toLocaleTimeString()}.`;
		}
	}
}

// Chart tooltips

const [bubble, marker] = ['bubble', 'marker'].map(id => {
	return document.body.appendChild(Object.assign(document.createElement('div'), { id, hidden: true }));
});
const pixel = document.createElement('canvas').getContext('2d', { willReadFrequently: true });
const chartOf = event => event.target.closest?.('[data-times], [data-map]');

// Returns the chart cell under the pointer.
function cellAt(chart, event) {
	const box = chart.getBoundingClientRect();
	const index = (part, count) => Math.max(0, Math.min(count - 1, Math.floor(part * count)));
	const map = JSON.parse(chart.dataset.map ?? 'null');
	const [from, step, points, offset] = chart.dataset.times?.split(' ').map(Number) ?? [];
	const column = index((event.clientX - box.left) / box.width, points ?? map.columns.length);
	const row = map && index((event.clientY - box.top) / box.height, map.rows.length);
	return { box, map, row, column, step, offset, time: from + step * column };
}

// A heat map's values are sent only as an image, so look the value up by the color of the pixel.
function levelAt(chart, { map, row, column }) {
	pixel.clearRect(0, 0, 1, 1);
	pixel.drawImage(chart.querySelector('image'), -column, -row);
	const color = pixel.getImageData(0, 0, 1, 1).data.slice(0, 3).join();
	return map.levels.find(([known]) => known.join() === color)?.[1] ?? '–';
}

function describe(chart, cell) {
	const { map, row, column, time, offset } = cell;
	const head = time ? new Date((time + offset) * 1000).toISOString().slice(0, 19).replace('T', ' ') : map.columns[column];
	if (map) return [head, `${map.rows[row]}  ${levelAt(chart, cell)}`];
	const series = [...chart.parentNode.querySelectorAll('[data-values]')];
	return [head, ...series.map(one => `${one.querySelector('span').textContent}  ${one.dataset.values.split('|')[column]}`.trim())];
}

function place(element, sides) {
	for (const [side, pixels] of Object.entries(sides)) element.style[side] = `${pixels}px`;
}

let drag = null;

function updateTooltip(event) {
	const chart = drag?.chart ?? chartOf(event);
	bubble.hidden = marker.hidden = !chart;
	if (!chart) return;
	const cell = cellAt(chart, event), { box } = cell;
	const x = Math.max(box.left, Math.min(box.right, event.clientX)), start = drag?.x ?? x;
	const visible = chart.closest('.rows')?.getBoundingClientRect() ?? box, top = Math.max(box.top, visible.top);
	place(marker, { left: Math.min(x, start), width: Math.abs(x - start), top, height: Math.min(box.bottom, visible.bottom) - top });
	bubble.textContent = describe(chart, cell).join('\n');
	place(bubble, {
		left: x + bubble.offsetWidth + 32 < innerWidth ? x + 14 : Math.max(0, x - bubble.offsetWidth - 14),
		top: Math.min(event.clientY + 14, innerHeight - bubble.offsetHeight - 4),
	});
}

// Dragging selects a time range. Clicking a heat map opens the page of that row.

function navigate(address, parameters) {
	const url = new URL(address, location.href);
	for (const [name, value] of Object.entries(parameters)) url.searchParams.set(name, value);
	location.assign(url);
}

function cancelDrag() {
	drag = null;
	bubble.hidden = marker.hidden = true;
}

addEventListener('pointermove', updateTooltip);
addEventListener('pointerdown', event => {
	const chart = event.button === 0 && chartOf(event);
	drag = chart ? { chart, x: event.clientX, cell: cellAt(chart, event) } : null;
	updateTooltip(event);
});
addEventListener('pointerup', event => {
	if (!drag) return;
	const { chart, x, cell: { map, row, time, step } } = drag, end = cellAt(chart, event).time;
	drag = null;
	if (Math.abs(event.clientX - x) < 6) {
		if (map) navigate(map.page, { [map.parameter]: map.rows[row] });
	} else if (time) {
		navigate('', { from: Math.min(time, end), to: Math.max(time, end) + step });
	}
});
addEventListener('pointercancel', cancelDrag);
addEventListener('scroll', () => drag || cancelDrag());
addEventListener('keydown', event => event.key === 'Escape' && cancelDrag());

document.querySelectorAll('#live[data-revision]').forEach(pollForUpdates);
