// Checks and indents JSON for the editor.

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/g;

/** Why a text is no JSON; empty if it is. */
export function jsonFlaw(text) {
  try {
    JSON.parse(text);
    return "";
  } catch (error) {
    return error.message;
  }
}

/** A number or a word such as `true` is valid JSON, but is hardly meant as such. */
export const isJSON = (text) => /^\s*["[{]/.test(text) && !jsonFlaw(text);

/** Only whitespace changes.  JSON.stringify would round large numbers, drop duplicate keys and respell escapes. */
export function indented(text) {
  let depth = 0;
  let isAfterOpening = false;
  const line = () => `\n${"  ".repeat(depth)}`;
  const spaced = (token) => {
    const isClosing = token === "}" || token === "]";
    if (isClosing) depth -= 1;
    const before = isClosing === isAfterOpening ? "" : line(); // an empty object or array stays on its line
    isAfterOpening = token === "{" || token === "[";
    if (isAfterOpening) depth += 1;
    return before + token + (token === "," ? line() : token === ":" ? " " : "");
  };
  return text.match(TOKEN).map(spaced).join("");
}
