// What people read: times, lists and numbers as words.

export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const list = (names) => (names.length < 2 ? names.join() : `${names.slice(0, -1).join(", ")} and ${names[names.length - 1]}`);

const NUMBERS = ["no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine"];
export const inWords = (number) => NUMBERS[number] || String(number);

const format = (options) => new Intl.DateTimeFormat(undefined, options);
const [time, weekday, date, year] = [
  format({ hour: "2-digit", minute: "2-digit" }),
  format({ weekday: "long" }),
  format({ day: "numeric", month: "long" }),
  format({ day: "numeric", month: "long", year: "numeric" }),
];

export const clock = (at) => time.format(at);

export const dayStart = (at) => new Date(at.getFullYear(), at.getMonth(), at.getDate());

const daysAgo = (at) => Math.round((dayStart(new Date()) - dayStart(at)) / 86400000);

/** `Today`, `Yesterday`, `Tomorrow`, `Sunday`, `9 November`. The clock of this device may be behind that of the board. */
export function dayOf(at) {
  const days = daysAgo(at);
  if (days === 0 || days === 1) return days ? "Yesterday" : "Today";
  if (days === -1) return "Tomorrow";
  if (Math.abs(days) < 7) return weekday.format(at);
  return (at.getFullYear() === new Date().getFullYear() ? date : year).format(at);
}

/** `18:02`, `yesterday 23:40`, `Sunday 20:14`, `9 November`. Never "minutes ago", which would change all the time. */
export function when(at) {
  const [day, days] = [dayOf(at), daysAgo(at)];
  if (days === 0) return clock(at);
  return days > 0 && days < 7 ? `${days === 1 ? "yesterday" : day} ${clock(at)}` : day;
}

export const number = (value, unit) => value.toFixed(unit === "%" ? 0 : 1).replace("-", "−");
