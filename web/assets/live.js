// Makes the page live: what changes is fetched every ten seconds, the pointer shows values, and times are those of this place.
'use strict';

const day = 86400;

// Texts of times are written in UTC.
function local(root) {
	for (const mark of root.querySelectorAll('[data-at]')) {
		const at = new Date(mark.dataset.at * 1000);
		const isDate = /-/.test(mark.textContent);
		const form = isDate ? { month: '2-digit', day: '2-digit' } : { hour: '2-digit', minute: '2-digit' };
		mark.textContent = at.toLocaleString(undefined, form);
	}
}

async function refresh() {
	const main = document.querySelector('main:not(.login)');
	if (!main || document.hidden) return;
	try {
		const answer = await fetch(location.href, { headers: { accept: 'text/html' } });
		if (answer.redirected) location.reload();
		if (!answer.ok) return;
		const page = new DOMParser().parseFromString(await answer.text(), 'text/html');
		const fresh = page.querySelector('main');
		local(fresh);
		main.replaceChildren(...fresh.childNodes);
	} catch {
		// The server is away for a moment: what is shown stays.
	}
}

const bubble = document.createElement('output');
bubble.hidden = true;

function moment(box, part) {
	const from = Number(box.dataset.from), to = Number(box.dataset.to);
	const at = new Date((from + (to - from) * part) * 1000);
	return to - from > 2 * day ? at.toLocaleString() : at.toLocaleTimeString();
}

function told(event) {
	const row = event.target.closest?.('.heat [data-row]');
	const chart = event.target.closest?.('.chart svg');
	const box = (row || chart)?.getBoundingClientRect();
	if (!box) return null;
	const part = Math.min(0.9999, Math.max(0, (event.clientX - box.left) / box.width));
	if (row) return `${row.dataset.row} ${moment(row.closest('.heat'), part)}`;
	const figure = chart.closest('.chart');
	const values = [...figure.querySelectorAll('[data-values]')].map(line => {
		const all = line.dataset.values.split('|');
		return all[Math.floor(part * all.length)];
	});
	return `${moment(figure, part)}: ${values.join(', ')}`;
}

document.addEventListener('pointermove', event => {
	const text = told(event);
	bubble.hidden = !text;
	if (!text) return;
	bubble.textContent = text;
	const room = innerWidth - bubble.offsetWidth - 8;
	bubble.style.left = `${Math.max(0, Math.min(event.clientX + 12, room))}px`;
	bubble.style.top = `${event.clientY + 16}px`;
});

document.body.append(bubble);
local(document);
setInterval(refresh, 10000);
document.addEventListener('visibilitychange', refresh);
