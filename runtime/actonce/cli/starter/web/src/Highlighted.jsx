import { toJsxRuntime } from "hast-util-to-jsx-runtime";
import { common, createLowlight } from "lowlight";
import { memo } from "react";
import { Fragment, jsx, jsxs } from "react/jsx-runtime";

const CHARACTERS_MAX = 20_000; // more would stall the page
const lowlight = createLowlight(common);

export default memo(function Highlighted({ code, language }) {
  if (!lowlight.registered(language) || code.length > CHARACTERS_MAX) return code;
  return toJsxRuntime(lowlight.highlight(language, code), { Fragment, jsx, jsxs });
});
