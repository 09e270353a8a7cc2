const PATHS = {
  again: "M19.5 12a7.5 7.5 0 1 1-2.4-5.5L20 9M20 4.5V9h-4.5",
  alert: "M12 4 3 19.5h18zM12 10v4M12 16.8h.01",
  bell: "M6 16v-5a6 6 0 0 1 12 0v5l2 2H4zM10 21h4",
  bulb: "M9.5 17v-1.5a6 6 0 1 1 5 0V17zM10 20.5h4",
  check: "m5 12.5 4.5 4.5L19 7.5",
  chevron: "m9.5 6.5 5.5 5.5-5.5 5.5",
  close: "M6 6l12 12M18 6 6 18",
  copy: "M9 9h11v11H9zM15 5.5V4H4v11h1.5",
  edit: "m4 20 1-4.5L16.5 4 20 7.5 8.5 19zM14 6.5l3.5 3.5",
  menu: "M4 7h16M4 12h16M4 17h16",
  more: "M5.5 12h.01M12 12h.01M18.5 12h.01",
  photo: "M4 5h16v14H4zM4 16l5-5 5 5 2-2 4 4M15.5 9h.01",
  plus: "M12 5v14M5 12h14",
  send: "M12 19V5M6 11l6-6 6 6",
  stop: "M8 8h8v8H8z",
  tool: "m8 7-5 5 5 5M16 7l5 5-5 5M13.5 5l-3 14",
  trash: "M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13M10 11v5M14 11v5",
};

export function Icon({ name }) {
  return (
    <svg className={`icon ${name}`} viewBox="0 0 24 24" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}

export function IconButton({ icon, label, marked = false, className = "", ...button }) {
  return (
    <button type="button" className={`round ${className}`} aria-label={label} title={label} {...button}>
      <Icon name={icon} />
      {marked && <span className="dot" />}
    </button>
  );
}
