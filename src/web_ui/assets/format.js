// Formats and sorts text, dates and numbers.

export const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** `1 board`, `3 boards`. */
export const plural = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;

/** `10 minutes`, `36 hours` or `2 days`. */
export function formatDuration(ms) {
  const minutes = ms / 60000;
  if (minutes < 1) return "less than a minute";
  if (minutes < 120) return plural(Math.round(minutes), "minute");
  return minutes < 47.5 * 60 ? plural(Math.round(minutes / 60), "hour") : plural(Math.round(minutes / 1440), "day");
}

const collator = new Intl.Collator(undefined, { numeric: true });

/** Returns a comparator for natural order, in which GPIO9 comes before GPIO10. */
export const byText = (sortKey) => (a, b) => collator.compare(sortKey(a), sortKey(b));

const dateFormat = (options) => new Intl.DateTimeFormat(undefined, options).format;
export const formatTime = dateFormat({ hour: "2-digit", minute: "2-digit" });
export const formatWeekday = dateFormat({ weekday: "long" });
const formatDate = dateFormat({ day: "numeric", month: "long" });
const formatFullDate = dateFormat({ day: "numeric", month: "long", year: "numeric" });

/** Returns null unless `text` is a valid time. Any client can write such a field. */
export function parseTime(text) {
  const at = new Date(text || NaN);
  return Number.isNaN(at.getTime()) ? null : at;
}

export const startOfDay = (at) => new Date(at.getFullYear(), at.getMonth(), at.getDate());

const daysAgo = (at) => Math.round((startOfDay(new Date()) - startOfDay(at)) / 86400000);

/** `Today`, `Yesterday`, `Tomorrow`, `Sunday` or `9 November`. */
export function formatDay(at) {
  const days = daysAgo(at);
  if (Math.abs(days) < 7) return ["Tomorrow", "Today", "Yesterday"][days + 1] || formatWeekday(at);
  return (at.getFullYear() === new Date().getFullYear() ? formatDate : formatFullDate)(at);
}

/** `18:02`, `yesterday 23:40`, `Sunday 20:14` or `9 November`. A relative time would need constant updates. */
export function formatTimestamp(at) {
  const [day, days] = [formatDay(at), daysAgo(at)];
  if (days === 0) return formatTime(at);
  return days > 0 && days < 7 ? `${days === 1 ? "yesterday" : day} ${formatTime(at)}` : day;
}

/** Replaces a hyphen with a typographic minus sign. */
export const withMinus = (text) => text.replace("-", "−");
