// What must move: live changes, the value under the pointer, and a time range chosen by dragging. All else works without this.
'use strict';

// Live changes

const sleep = milliseconds => new Promise(resolve => setTimeout(resolve, milliseconds));

// Makes a node like another one, touching only what differs: focus, selection, scrolling and what is being typed stay.
function morph(old, fresh) {
	if (old.isEqualNode(fresh)) return;
	if (old.nodeName !== fresh.nodeName || old.nodeType !== Node.ELEMENT_NODE) return old.replaceWith(fresh);
	for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
	for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
	const children = [...old.childNodes], wanted = [...fresh.childNodes];
	wanted.forEach((child, at) => children[at] ? morph(children[at], child) : old.append(child));
	children.slice(wanted.length).forEach(child => child.remove());
}

function show(live, text) {
	const fresh = new DOMParser().parseFromString(text, 'text/html').getElementById('live');
	if (fresh.dataset.assets !== live.dataset.assets) return location.reload();
	const focused = document.activeElement, href = focused?.getAttribute('href');
	morph(live, fresh);
	// Rows change places. The focus goes with its link, or Enter would open an order for something else.
	if (href && (!focused.isConnected || focused.getAttribute('href') !== href)) {
		live.querySelector(`a[href="${CSS.escape(href)}"]`)?.focus({ preventScroll: true });
	}
}

async function follow(live) {
	const offline = document.getElementById('offline');
	// Over HTTP/1 all tabs share six connections, so none may be kept waiting.
	const mayWait = /^h[23]/.test(performance.getEntriesByType('navigation')[0]?.nextHopProtocol);
	for (let heard = new Date(); ;) {
		try {
			const headers = { 'Coordinatool-Shown': live.dataset.revision, 'Coordinatool-Wait': mayWait ? 20 : 0 };
			const answer = await fetch(location.href, { headers, cache: 'no-store', signal: AbortSignal.timeout(30000) });
			if (answer.status === 401) return location.reload();
			if (!answer.ok) throw new Error(`the server says ${answer.status}`);
			if (answer.status === 200) show(live, await answer.text());
			heard = new Date();
			offline.textContent = '';
			if (!mayWait) await sleep(700);
		} catch (error) {
			await sleep(1000);
			offline.textContent = `Not live (${error.message}). This is how it was at ${heard.toLocaleTimeString()}.`;
		}
	}
}

// The value under the pointer

const [bubble, marker] = ['bubble', 'marker'].map(id => {
	return document.body.appendChild(Object.assign(document.createElement('div'), { id, hidden: true }));
});
const pixel = document.createElement('canvas').getContext('2d', { willReadFrequently: true });
const pictureOf = event => event.target.closest?.('[data-times], [data-map]');

// What is at the pointer's place in a picture.
function cellAt(picture, event) {
	const box = picture.getBoundingClientRect();
	const index = (part, count) => Math.max(0, Math.min(count - 1, Math.floor(part * count)));
	const map = JSON.parse(picture.dataset.map ?? 'null');
	const [from, step, points, offset] = picture.dataset.times?.split(' ').map(Number) ?? [];
	const column = index((event.clientX - box.left) / box.width, points ?? map.columns.length);
	const row = map && index((event.clientY - box.top) / box.height, map.rows.length);
	return { box, map, row, column, step, offset, time: from + step * column };
}

// The image is all that is sent of a heat-map's values: a colour leads back to its level.
function levelAt(picture, { map, row, column }) {
	pixel.clearRect(0, 0, 1, 1);
	pixel.drawImage(picture.querySelector('image'), -column, -row);
	const colour = pixel.getImageData(0, 0, 1, 1).data.slice(0, 3).join();
	return map.levels.find(([known]) => known.join() === colour)?.[1] ?? '–';
}

function describe(picture, cell) {
	const { map, row, column, time, offset } = cell;
	const head = time ? new Date((time + offset) * 1000).toISOString().slice(0, 19).replace('T', ' ') : map.columns[column];
	if (map) return [head, `${map.rows[row]}  ${levelAt(picture, cell)}`];
	const series = [...picture.parentNode.querySelectorAll('[data-values]')];
	return [head, ...series.map(one => `${one.firstChild.textContent}  ${one.dataset.values.split('|')[column]}`.trim())];
}

function place(element, sides) {
	for (const [side, pixels] of Object.entries(sides)) element.style[side] = `${pixels}px`;
}

let drag = null;

function point(event) {
	const picture = drag?.picture ?? pictureOf(event);
	bubble.hidden = marker.hidden = !picture;
	if (!picture) return;
	const cell = cellAt(picture, event), { box } = cell;
	const x = Math.max(box.left, Math.min(box.right, event.clientX)), start = drag?.x ?? x;
	const visible = picture.closest('.rows')?.getBoundingClientRect() ?? box, top = Math.max(box.top, visible.top);
	place(marker, { left: Math.min(x, start), width: Math.abs(x - start), top, height: Math.min(box.bottom, visible.bottom) - top });
	bubble.textContent = describe(picture, cell).join('\n');
	place(bubble, {
		left: x + bubble.offsetWidth + 32 < innerWidth ? x + 14 : Math.max(0, x - bubble.offsetWidth - 14),
		top: Math.min(event.clientY + 14, innerHeight - bubble.offsetHeight - 4),
	});
}

// Dragging chooses a time range; a click into a heat-map leads to the page of its row.

function go(address, parameters) {
	const url = new URL(address, location.href);
	for (const [name, value] of Object.entries(parameters)) url.searchParams.set(name, value);
	location.assign(url);
}

function letGo() {
	drag = null;
	bubble.hidden = marker.hidden = true;
}

addEventListener('pointermove', point);
addEventListener('pointerdown', event => {
	const picture = event.button === 0 && pictureOf(event);
	drag = picture ? { picture, x: event.clientX, cell: cellAt(picture, event) } : null;
	point(event);
});
addEventListener('pointerup', event => {
	if (!drag) return;
	const { picture, x, cell: { map, row, time, step } } = drag, end = cellAt(picture, event).time;
	drag = null;
	if (Math.abs(event.clientX - x) < 6) {
		if (map) go(map.page, { [map.parameter]: map.rows[row] });
	} else if (time) {
		go('', { from: Math.min(time, end), to: Math.max(time, end) + step });
	}
});
addEventListener('pointercancel', letGo);
addEventListener('scroll', () => drag || letGo());
addEventListener('keydown', event => event.key === 'Escape' && letGo());

document.querySelectorAll('#live[data-revision]').forEach(follow);
